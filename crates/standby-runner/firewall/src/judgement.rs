//! Compares who should reach each port with who would, once the runner has it.

use std::collections::BTreeSet;
use std::net::{Ipv4Addr, Ipv6Addr};
use std::ops::RangeInclusive;

use crate::Firewall;
use crate::addresses::number_of;
use crate::admission::{Access, Admission, access_of};
use crate::bans;
use crate::commands::{Scope, is_reload, zone_of};
use crate::doors::{Clients, Door, Exposure};
use crate::network::LOOPBACK;
use crate::remedy::{self, Need, Remedy, Statement};
use crate::site::Site;
use crate::walk::{Fate, Packet, Receiver, Refusal, Walker};

/// Where the runner reaches a service that listens on all addresses.
const SERVICE_OF_VERSION_4: Ipv4Addr = Ipv4Addr::new(127, 0, 0, 2);

/// How the runner would change who reaches the service. If it has neither changes nor doubts, nothing would change.
#[derive(Debug, Default)]
pub struct Judgement {
    /// Each is a clause, such as `port 80 would be closed to clients on eth0, by the chain INPUT`.
    pub changes: BTreeSet<String>,
    /// The commands that prevent the changes, in order, each as its words.
    pub commands: Vec<Vec<String>>,
    /// What keeps it from telling, each as a clause.
    pub doubts: BTreeSet<String>,
}

impl Judgement {
    /// Adds that of the other version of IP.
    pub fn extend(&mut self, other: Self) {
        self.changes.extend(other.changes);
        self.doubts.extend(other.doubts);
        self.add_commands(other.commands);
    }

    fn add_commands(&mut self, commands: Vec<Vec<String>>) {
        for command in commands {
            // A command that makes earlier ones take effect has to follow all of them.
            if is_reload(&command) {
                self.commands.retain(|earlier| *earlier != command);
            }
            if !self.commands.contains(&command) {
                self.commands.push(command);
            }
        }
    }
}

/// What becomes of one client, under one assumption about the unknown conditions.
struct Passage<'a> {
    before: Fate<'a>,
    after: Fate<'a>,
    is_banned: bool,
}

impl Passage<'_> {
    /// Whether this client should reach the port. Without a model, it should if it does now. With a model, it should
    /// if the model admits it, unless this machine's rules keep it from the container that runs here.
    fn should_admit(&self, model: Option<Access>) -> bool {
        match model {
            Some(Access::Refused) => false,
            // Each machine has bans of its own.
            Some(Access::Admitted) if self.is_banned => self.before.is_admitted(),
            Some(Access::Admitted) if !self.before.is_translated_by_docker => true,
            _ => self.before.is_admitted(),
        }
    }
}

/// What is known of one door, after all its clients were followed.
#[derive(Default)]
struct Findings<'a> {
    /// One for each range of clients.
    needs: Vec<Need>,
    /// Of clients that should get in.
    wrong_refusals: Vec<Refusal<'a>>,
    /// Of clients that would get in, and do not now.
    lost_refusals: Vec<Refusal<'a>>,
    /// The zones of firewalld that the clients in question pass.
    zones: BTreeSet<&'a str>,
    /// An unknown condition on which it depends who should get in.
    unknown: Option<&'a str>,
}

struct Judge<'a> {
    firewall: &'a Firewall,
    walker: Walker<'a>,
    clients: Vec<Clients<'a>>,
    model: Option<&'a Admission>,
    judgement: Judgement,
}

impl Firewall {
    /// Says whether the same clients would reach the runner as reach the service now. `model` is what another machine
    /// admits, if the service has run there so far.
    ///
    /// # Errors
    /// If there are too many rules to tell.
    pub fn judge(&self, exposure: &Exposure, model: Option<&Admission>) -> anyhow::Result<Judgement> {
        let clients = self.clients(model.into_iter().flat_map(|model| model.spans(self.family)));
        let doors = self.doors(exposure, &clients);
        let walker = Walker::new(self);
        let mut judge = Judge { firewall: self, walker, clients, model, judgement: Judgement::default() };

        for doors_of_port in doors.chunk_by(|one, other| one.port == other.port) {
            let models = judge.models_for(doors_of_port)?;
            for doors_of_interface in doors_of_port.chunk_by(|one, other| one.interface == other.interface) {
                judge.examine_interface(doors_of_interface, &models)?;
            }
        }
        if let Some(private_ports) = &exposure.private_ports {
            judge.examine_loopback(&doors, private_ports)?;
        }
        Ok(judge.judgement)
    }
}

impl<'a> Judge<'a> {
    /// What the model does with each range of clients at this port.
    fn models_for(&mut self, doors_of_port: &[Door<'a>]) -> anyhow::Result<Vec<Option<Access>>> {
        let port = doors_of_port[0].port;
        let mut models = Vec::new();

        for clients in &self.clients {
            let client = self.firewall.family.ip(*clients.addresses.start());
            let model = self.model.and_then(|model| model.access(port, client));
            models.push(model);

            // Conditions cannot be compared between machines, but their absence can be seen.
            if model == Some(Access::Conditional)
                && access_of(&self.walker, doors_of_port, clients)?
                    .is_some_and(|own| matches!(own, Access::Admitted | Access::Refused))
            {
                self.judgement.doubts.insert(format!(
                    "at port {port}, the other machine goes by more than a client's address, and this one does not"
                ));
            }
        }
        Ok(models)
    }

    /// `doors` differ only in their addresses.
    fn examine_interface(&mut self, doors: &[Door<'a>], models: &[Option<Access>]) -> anyhow::Result<()> {
        let mut remedies = Vec::new();
        for door in doors {
            let findings = self.follow_clients(door, models)?;
            remedies.push(self.conclude(door, &findings));
        }

        // A rule without an address also covers those that the interface gets later.
        let are_alike = remedies.iter().all(|remedy| *remedy == remedies[0]);
        for (door, remedy) in doors.iter().zip(&remedies) {
            let address = (!are_alike).then(|| self.firewall.family.ip(door.address));
            let scope = Scope { interface: door.interface, address, ports: door.port..=door.port };
            self.judgement.add_commands(self.firewall.commands(remedy, &scope));
        }
        Ok(())
    }

    fn follow_clients(&self, door: &Door<'a>, models: &[Option<Access>]) -> anyhow::Result<Findings<'a>> {
        let mut findings = Findings::default();

        for (clients, &model) in self.clients.iter().zip(models) {
            if !door.is_for(clients) || model == Some(Access::Local) {
                continue;
            }

            let packet = door.packet_from(clients);
            let former_packet = Packet { destination: door.former_address, ..packet };
            let passages = self.walker.explore(|answers| {
                let before = self.walker.arrive(former_packet, Receiver::Present, answers)?;
                let after = self.walker.arrive(packet, Receiver::Runner, answers)?;
                Ok(Passage { before, after, is_banned: bans::are_assumed(answers) })
            })?;

            let admits = passages.all[0].should_admit(model);
            if passages.all.iter().any(|passage| passage.should_admit(model) != admits) {
                findings.unknown = findings.unknown.or(passages.unknown);
            }

            let mut is_unmet = false;
            for passage in passages.all {
                if passage.should_admit(model) != passage.after.is_admitted() {
                    is_unmet = true;
                    findings.add_wrong(passage);
                }
            }
            findings.needs.push(Need { addresses: clients.addresses.clone(), admits, is_unmet });
        }
        Ok(findings)
    }

    /// Notes what would change at this door, and returns what prevents that.
    fn conclude(&mut self, door: &Door<'a>, findings: &Findings<'a>) -> Remedy {
        let Door { port, interface, .. } = door;
        let unmet = || findings.needs.iter().filter(|need| need.is_unmet);
        if unmet().next().is_none() {
            return Remedy::default();
        }
        if let Some(unknown) = findings.unknown {
            self.judgement
                .doubts
                .insert(format!("who reaches port {port} depends on its condition `{unknown}`"));
            return Remedy::default();
        }

        if let Some(refusal) = findings.wrong_refusals.first() {
            let chain = refusal.decided_in;
            let change =
                format!("port {port} would be closed to clients on {interface}, by the chain {chain}");
            self.judgement.changes.insert(change);
        }
        if unmet().any(|need| !need.admits) {
            let keeper = match findings.lost_refusals.first() {
                Some(refusal) => format!("the chain {}", refusal.decided_in),
                None => "the other machine".to_owned(),
            };
            let change =
                format!("port {port} would be open to clients on {interface} that {keeper} keeps out");
            self.judgement.changes.insert(change);
        }

        // To open a port takes a rule in each chain that refuses. To close it, any one chain will do.
        let mut sites: BTreeSet<Site> = findings.wrong_refusals.iter().map(Site::of).collect();
        if sites.is_empty() {
            sites.insert(self.firewall.site_for_closing(findings.lost_refusals.first()));
        }
        let zones = findings.zones.iter().map(|zone| (*zone).to_owned()).collect();
        Remedy { sites, zones, statements: remedy::statements(self.firewall.family, &findings.needs) }
    }

    /// The runner passes each client on from the client's own address, which a firewall may not expect on loopback.
    fn examine_loopback(&mut self, doors: &[Door<'a>], ports: &RangeInclusive<u16>) -> anyhow::Result<()> {
        let service = self.firewall.family.choose(SERVICE_OF_VERSION_4.into(), Ipv6Addr::LOCALHOST.into());
        let mut refusals = Vec::new();

        for clients in &self.clients {
            let Some(door) = doors.iter().find(|door| door.is_for(clients)) else { continue };
            let port = (*ports.start()).into();
            let packet = Packet { destination: number_of(service), port, ..door.packet_from(clients) };

            // The rules that only some local programs meet are unknown conditions, and are not meant for the runner.
            let fates = self.walker.explore(|answers| self.walker.loop_back(packet, answers))?.all;
            if fates.iter().all(|fate| !fate.is_admitted()) && self.may_come_in(doors, clients)? {
                refusals.extend(fates.into_iter().flat_map(|fate| fate.refusals));
            }
        }

        let Some(refusal) = refusals.first() else { return Ok(()) };
        self.judgement.changes.insert(format!(
            "the chain {} would keep the runner from passing clients to the service over loopback",
            refusal.decided_in
        ));

        let remedy = Remedy {
            sites: refusals.iter().map(Site::of).collect(),
            zones: BTreeSet::new(),
            statements: vec![Statement { source: None, admits: true }],
        };
        let scope = Scope { interface: LOOPBACK, address: None, ports: ports.clone() };
        self.judgement.add_commands(self.firewall.commands(&remedy, &scope));
        Ok(())
    }

    /// Whether they reach one of the ports now, or will when the model is followed.
    fn may_come_in(&self, doors: &[Door<'a>], clients: &Clients<'a>) -> anyhow::Result<bool> {
        let client = self.firewall.family.ip(*clients.addresses.start());

        for doors_of_port in doors.chunk_by(|one, other| one.port == other.port) {
            let access = match self.model.and_then(|model| model.access(doors_of_port[0].port, client)) {
                Some(modelled) => Some(modelled),
                None => access_of(&self.walker, doors_of_port, clients)?,
            };
            if matches!(access, Some(Access::Admitted | Access::Conditional)) {
                return Ok(true);
            }
        }
        Ok(false)
    }
}

impl<'a> Findings<'a> {
    fn add_wrong(&mut self, Passage { before, after, .. }: Passage<'a>) {
        self.zones.extend(after.entered.iter().find_map(zone_of));

        if after.is_admitted() {
            self.lost_refusals.extend(before.refusals);
        } else {
            self.wrong_refusals.extend(after.refusals);
        }
    }
}
