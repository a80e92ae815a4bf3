//! Follows the first packet of a connection through the rules, as the kernel would.

use std::cell::Cell;
use std::collections::BTreeMap;

use crate::Firewall;
use crate::network::LOOPBACK;
use crate::rules::{Action, Base, CLIENT_PORT, Condition, Field, Hook, Side, Table};

/// For all packets of one judgement together. They take some seconds.
const MOST_TESTS: u64 = 200_000_000;
/// nftables allows 16 jumps in a row.
const DEEPEST_JUMP: usize = 64;
/// Each unknown condition that a packet meets can double them.
const MOST_OUTCOMES: usize = 1024;

#[derive(Clone, Copy, Debug)]
pub(crate) struct Packet<'a> {
    pub(crate) interface: &'a str,
    pub(crate) source: u128,
    pub(crate) destination: u128,
    pub(crate) port: u128,
}

/// Who has the port.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Receiver {
    /// The program that has it now. That is a container if Docker's rules translate the packet.
    Present,
    /// The runner, so Docker has no rule that translates the packet.
    Runner,
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct ChainOf<'a> {
    pub(crate) table: &'a Table,
    pub(crate) name: &'a str,
}

/// A base chain that does not let a packet pass.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Refusal<'a> {
    pub(crate) base: ChainOf<'a>,
    pub(crate) hook: Hook,
    /// The chain that has the rule or the policy.
    pub(crate) decided_in: &'a str,
}

/// What becomes of a packet.
#[derive(Debug, Default)]
pub(crate) struct Fate<'a> {
    /// The kernel stops at the first, but a remedy has to overcome them all.
    pub(crate) refusals: Vec<Refusal<'a>>,
    pub(crate) entered: Vec<ChainOf<'a>>,
    pub(crate) is_translated_by_docker: bool,
}

impl Fate<'_> {
    pub(crate) fn is_admitted(&self) -> bool {
        self.refusals.is_empty()
    }
}

/// An unknown condition, with the destination and the port if it may depend on those.
type Question<'a> = (&'a str, Option<(u128, u128)>);
/// What is assumed about unknown conditions.
pub(crate) type Answers<'a> = BTreeMap<Question<'a>, bool>;

/// Why a walk has no result.
pub(crate) enum Interruption<'a> {
    Asks(Question<'a>),
    TooLong,
}

/// The results under all assumptions.
pub(crate) struct Outcomes<'a, T> {
    pub(crate) all: Vec<T>,
    /// The text of the first unknown condition that was met.
    pub(crate) unknown: Option<&'a str>,
}

/// Walks packets through one firewall, within one budget.
pub(crate) struct Walker<'a> {
    firewall: &'a Firewall,
    /// In the order in which the kernel runs those of one hook.
    base_chains: Vec<(Base, ChainOf<'a>)>,
    tests: Cell<u64>,
}

impl<'a> Walker<'a> {
    pub(crate) fn new(firewall: &'a Firewall) -> Self {
        let mut base_chains = Vec::new();
        for table in &firewall.tables {
            let bases =
                table.chains.iter().filter_map(|(name, chain)| Some((chain.base?, ChainOf { table, name })));
            base_chains.extend(bases);
        }
        base_chains.sort_by_key(|(base, _)| base.priority);

        Self { firewall, base_chains, tests: Cell::new(0) }
    }

    /// Repeats `walks` with both answers to each unknown condition that it meets.
    pub(crate) fn explore<T>(
        &self,
        walks: impl Fn(&Answers<'a>) -> Result<T, Interruption<'a>>,
    ) -> anyhow::Result<Outcomes<'a, T>> {
        let mut outcomes = Outcomes { all: Vec::new(), unknown: None };
        let mut pending = vec![Answers::new()];

        while let Some(answers) = pending.pop() {
            match walks(&answers) {
                Ok(outcome) => outcomes.all.push(outcome),
                Err(Interruption::Asks(question)) if outcomes.all.len() < MOST_OUTCOMES => {
                    outcomes.unknown.get_or_insert(question.0);
                    for answer in [false, true] {
                        let mut assumed = answers.clone();
                        assumed.insert(question, answer);
                        pending.push(assumed);
                    }
                }
                Err(_) => anyhow::bail!("it has too many rules"),
            }
        }
        Ok(outcomes)
    }

    /// Follows a packet that comes from the network.
    pub(crate) fn arrive(
        &self,
        packet: Packet<'a>,
        receiver: Receiver,
        answers: &Answers<'a>,
    ) -> Result<Fate<'a>, Interruption<'a>> {
        let mut walk = Walk::new(self, packet, receiver, answers);
        walk.pass(Hook::Prerouting)?;

        if walk.is_for_this_machine() {
            walk.pass(Hook::Input)?;
        } else {
            let interfaces = self.firewall.network.interfaces_towards(walk.packet.destination);
            walk.output = interfaces.first().copied().unwrap_or_default();
            walk.pass(Hook::Forward)?;
        }
        Ok(walk.fate)
    }

    /// Follows a packet that the runner sends over loopback.
    pub(crate) fn loop_back(
        &self,
        packet: Packet<'a>,
        answers: &Answers<'a>,
    ) -> Result<Fate<'a>, Interruption<'a>> {
        let mut walk = Walk::new(self, Packet { interface: "", ..packet }, Receiver::Runner, answers);
        walk.is_nat_settled = true;
        walk.output = LOOPBACK;
        walk.pass(Hook::Output)?;

        walk.output = "";
        walk.packet.interface = LOOPBACK;
        walk.pass(Hook::Prerouting)?;
        walk.pass(Hook::Input)?;
        Ok(walk.fate)
    }
}

/// How a chain ends.
enum Verdict<'a> {
    Accept,
    /// With the chain that has the rule.
    Refuse(&'a str),
    Return,
}

/// One packet on its way.
struct Walk<'a, 'w> {
    walker: &'w Walker<'a>,
    answers: &'w Answers<'a>,
    receiver: Receiver,
    original: Packet<'a>,
    packet: Packet<'a>,
    output: &'a str,
    is_nat_settled: bool,
    fate: Fate<'a>,
}

impl<'a, 'w> Walk<'a, 'w> {
    fn new(walker: &'w Walker<'a>, packet: Packet<'a>, receiver: Receiver, answers: &'w Answers<'a>) -> Self {
        let fate = Fate::default();
        Self { walker, answers, receiver, original: packet, packet, output: "", is_nat_settled: false, fate }
    }

    /// The original destination may be a floating address, which the machine does not have yet.
    fn is_for_this_machine(&self) -> bool {
        let destination = self.packet.destination;
        destination == self.original.destination || self.walker.firewall.network.has_address(destination)
    }

    fn pass(&mut self, hook: Hook) -> Result<(), Interruption<'a>> {
        for &(base, chain) in self.walker.base_chains.iter().filter(|(base, _)| base.hook == hook) {
            if base.is_nat && self.is_nat_settled {
                continue;
            }

            let decided_in = match self.run(chain, base, 0)? {
                Verdict::Refuse(inner) => inner,
                Verdict::Return if !base.accepts_by_default => chain.name,
                Verdict::Accept | Verdict::Return => continue,
            };
            self.fate.refusals.push(Refusal { base: chain, hook, decided_in });
        }
        Ok(())
    }

    fn run(&mut self, chain: ChainOf<'a>, base: Base, depth: usize) -> Result<Verdict<'a>, Interruption<'a>> {
        let ChainOf { table, name } = chain;
        let publishes_ports = base.is_nat && table.is_dockers(name);
        if publishes_ports && self.receiver == Receiver::Runner {
            return Ok(Verdict::Return);
        }
        if depth > DEEPEST_JUMP {
            return Err(Interruption::TooLong);
        }
        self.fate.entered.push(chain);

        for rule in table.chains.get(name).into_iter().flat_map(|chain| &chain.rules) {
            if !self.holds(&rule.condition)? {
                continue;
            }

            match &rule.action {
                Action::Accept => return Ok(Verdict::Accept),
                Action::Refuse => return Ok(Verdict::Refuse(name)),
                Action::Return => break,
                Action::Goto(name) => return self.run(ChainOf { table, name }, base, depth + 1),
                Action::Jump(name) => match self.run(ChainOf { table, name }, base, depth + 1)? {
                    Verdict::Return => {}
                    decided => return Ok(decided),
                },
                Action::Translate { address, port } => {
                    self.packet.destination = address.unwrap_or(self.packet.destination);
                    self.packet.port = port.unwrap_or(self.packet.port);
                    self.is_nat_settled = true;
                    self.fate.is_translated_by_docker = publishes_ports;
                    return Ok(Verdict::Accept);
                }
            }
        }
        Ok(Verdict::Return)
    }

    fn holds(&self, condition: &'a Condition) -> Result<bool, Interruption<'a>> {
        let tests = self.walker.tests.get() + 1;
        self.walker.tests.set(tests);
        if tests > MOST_TESTS {
            return Err(Interruption::TooLong);
        }

        match condition {
            Condition::Constant(holds) => Ok(*holds),
            Condition::Within(field, span) => Ok(span.contains(&self.value_of(*field))),
            Condition::Interface(Side::In, pattern) => Ok(is_named(self.packet.interface, pattern)),
            Condition::Interface(Side::Out, pattern) => Ok(is_named(self.output, pattern)),
            Condition::IsTranslated => Ok(self.packet.destination != self.original.destination
                || self.packet.port != self.original.port),
            Condition::IsForThisMachine => Ok(self.is_for_this_machine()),
            Condition::Unknown(text) => self.answer_to(text),
            Condition::Not(inner) => self.holds(inner).map(|holds| !holds),
            Condition::All(parts) => self.has_part_that_is(false, parts).map(|has_false| !has_false),
            Condition::Any(parts) => self.has_part_that_is(true, parts),
        }
    }

    /// It asks about an unknown part only if the known ones leave the result open.
    fn has_part_that_is(&self, sought: bool, parts: &'a [Condition]) -> Result<bool, Interruption<'a>> {
        let mut first_interruption = None;
        for part in parts {
            match self.holds(part) {
                Ok(holds) if holds == sought => return Ok(true),
                Ok(_) => {}
                Err(interruption) => _ = first_interruption.get_or_insert(interruption),
            }
        }
        first_interruption.map_or(Ok(false), Err)
    }

    fn value_of(&self, field: Field) -> u128 {
        match field {
            Field::Source => self.packet.source,
            Field::SourcePort => CLIENT_PORT,
            Field::Destination => self.packet.destination,
            Field::Port => self.packet.port,
            Field::OriginalDestination => self.original.destination,
            Field::OriginalPort => self.original.port,
        }
    }

    /// A list of banned sources gives the same answer on both ways, but a list of ports need not.
    fn answer_to(&self, text: &'a str) -> Result<bool, Interruption<'a>> {
        let reads_destination = ["dst", "daddr", "dport", "oif"].iter().any(|word| text.contains(word));
        let question = (text, reads_destination.then_some((self.packet.destination, self.packet.port)));
        self.answers.get(&question).copied().ok_or(Interruption::Asks(question))
    }
}

fn is_named(interface: &str, pattern: &str) -> bool {
    pattern.strip_suffix('*').map_or(interface == pattern, |prefix| interface.starts_with(prefix))
}
