//! The survey of services on made-up machines.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use managed_service::Description;

use super::connections::Offer;
use super::files::{Entry, Files, Kind};
use super::machine::Machine;
use super::neighbours::Neighbour;
use super::packages::Packages;
use super::project;
use super::units::{Belongings, Inquiry};
use super::usage::Usage;
use super::users::User;

const WIKI: u32 = 105;
const WWW_DATA: u32 = 33;
const USERS: &str = "root:x:0:0::/root:/bin/sh\nwww-data:x:33:33::/var/www:/bin/false\n\
                     wiki:x:105:105::/var/lib/wiki-home:/bin/false\nann:x:1000:1000::/home/ann:/bin/sh\n\
                     bob:x:1001:1001::/home/bob:/bin/sh\ncat:x:1002:1002::/home/cat:/bin/sh";
/// The text of every file of a package. A file's text stands for its checksum.
const SHIPPED: &str = "shipped";

/// A machine with the package `wiki`, whose unit is the service.
#[derive(Default)]
struct Example {
    entries: BTreeMap<PathBuf, (Entry, String)>,
    packages: Packages,
    usage: Usage,
    neighbours: Vec<Neighbour>,
    reserved: Vec<PathBuf>,
    answer: Option<bool>,
    questions: RefCell<Vec<String>>,
}

impl Files for Example {
    fn entry(&self, path: &Path) -> Option<Entry> {
        self.entries.get(path).map(|(entry, _)| entry.clone())
    }

    fn children(&self, directory: &Path) -> Vec<PathBuf> {
        self.entries.keys().filter(|path| path.parent() == Some(directory)).cloned().collect()
    }

    fn text(&self, file: &Path) -> Option<String> {
        let (entry, text) = self.entries.get(file)?;
        (entry.kind == Kind::File && !text.contains('\0')).then(|| text.clone())
    }

    fn md5(&self, file: &Path) -> Option<String> {
        self.text(file)
    }

    fn is_remote(&self, path: &Path) -> bool {
        path.starts_with("/mnt/nas")
    }

    fn unreadable(&self) -> Vec<PathBuf> {
        Vec::new()
    }
}

impl Example {
    fn new() -> Self {
        let mut example = Self::default();
        example.file("/etc/passwd", USERS);
        example.file("/etc/group", "sudo:x:27:cat");
        example.package("Package: base\nPriority: required", &["/etc/apt/sources.list", "/usr/bin/sh"]);
        example.package("Package: wiki", &["/usr/lib/systemd/system/wiki.service"]);
        example.usage.description.unit_files.insert("/usr/lib/systemd/system/wiki.service".into());
        example
    }

    fn put(&mut self, path: &str, kind: Kind, text: &str) -> &mut Entry {
        let entry = |kind| Entry { kind, uid: 0, gid: 0, mode: 0o755, bytes: 1 };
        for above in Path::new(path).ancestors().skip(1) {
            self.entries.entry(above.to_owned()).or_insert((entry(Kind::Directory), String::new()));
        }
        self.entries.insert(path.into(), (entry(kind), text.to_owned()));
        &mut self.entries.get_mut(Path::new(path)).unwrap().0
    }

    fn file(&mut self, path: &str, text: &str) -> &mut Entry {
        self.put(path, Kind::File, text)
    }

    fn directory(&mut self, path: &str) -> &mut Entry {
        self.put(path, Kind::Directory, "")
    }

    fn link(&mut self, path: &str, target: &str) {
        self.put(path, Kind::Link(target.into()), "");
    }

    /// A path that ends with a slash is a directory.
    fn package(&mut self, fields: &str, paths: &[&str]) {
        let mut stanza = format!("{fields}\nConffiles:\n");
        let mut list = Vec::new();
        for path in paths {
            let kind = if path.ends_with('/') { Kind::Directory } else { Kind::File };
            if kind == Kind::File && path.starts_with("/etc") {
                stanza += &format!(" {path} {SHIPPED}\n");
            }
            self.put(path, kind, SHIPPED);
            list.extend(Path::new(path).ancestors().map(super::packages::merged));
        }
        self.packages.add(managed_service::dpkg::Package::parse(&stanza).unwrap(), list);
    }

    /// Its unit is of the package `family`, or else written by hand.
    fn neighbour(&mut self, unit: &str, family: Option<&str>, command: &str) -> &mut Neighbour {
        let file = format!("/{}/systemd/system/{unit}", if family.is_some() { "usr/lib" } else { "etc" });
        match family {
            Some(family) => self.package(&format!("Package: {family}"), &[&file]),
            None => _ = self.file(&file, ""),
        }

        let commands = vec![format!("argv[]={command}")];
        let description =
            Description { unit_files: [file.into()].into(), commands, pids: vec![7], ..Default::default() };
        let usage = Usage { description, ..Usage::default() };
        self.neighbours.push_mut(Neighbour { unit: unit.to_owned(), usage, ..Default::default() })
    }

    fn machine(&self) -> Machine<'_> {
        let written = self.neighbours.iter().flat_map(|neighbour| neighbour.usage.written.clone());
        Machine {
            files: self,
            packages: &self.packages,
            users: User::all(self),
            reserved: self.reserved.clone(),
            written_by_others: written.collect(),
        }
    }

    fn survey(&self) -> Belongings {
        let ask = |question: &str| {
            self.questions.borrow_mut().push(question.to_owned());
            self.answer
        };
        let inspect = |neighbour: &Neighbour| {
            let Description { unit_files, commands, .. } = &neighbour.usage.description;
            let description = Description {
                unit_files: unit_files.clone(),
                commands: commands.clone(),
                ..Default::default()
            };
            Ok(Usage { description, ..Usage::default() })
        };

        let Self { usage, neighbours, .. } = self;
        Inquiry {
            machine: &self.machine(),
            usage,
            neighbours,
            chosen: &[],
            ignored: &[],
            ask: &ask,
            inspect: &inspect,
        }
        .belongings()
    }
}

fn keys<T: AsRef<Path>>(entries: &BTreeMap<T, String>) -> String {
    entries.keys().map(|key| key.as_ref().display().to_string()).collect::<Vec<_>>().join(" ")
}

#[test]
fn a_package_brings_its_data_and_only_the_settings_that_differ() {
    let mut example = Example::new();
    example.package(
        "Package: wiki-common\nSource: wiki (1.0)",
        &[
            "/var/cache/wiki/",
            "/var/log/wiki/",
            "/etc/wiki/a",
            "/etc/wiki-tools/b",
            "/etc/default/wiki",
            "/etc/wiki.conf",
        ],
    );
    example.package("Package: wiki-hooks\nSource: wiki", &["/etc/ppp/ip-up.d/wiki", "/etc/apt/wiki"]);
    example.package("Package: other", &["/var/lib/other/"]);
    for changed in
        ["/etc/wiki/a", "/etc/default/wiki", "/etc/ppp/secrets", "/etc/apt/local", "/var/lib/wiki/a"]
    {
        example.file(changed, "changed");
    }

    let findings = example.survey().findings;
    assert_eq!(keys(&findings.mirrored), "/etc/wiki /var/cache/wiki /var/lib/wiki");
    assert_eq!(findings.mirrored[Path::new("/var/cache/wiki")], "of the package wiki");
    assert_eq!(keys(&findings.copied), "/etc/default/wiki");
}

#[test]
fn paths_in_the_settings_are_followed_through_their_links() {
    let mut example = Example::new();
    example.package("Package: wiki", &["/etc/wiki/main.conf"]);
    example.package("Package: types", &["/etc/mime.types"]);
    example.file(
        "/etc/wiki/main.conf",
        "inbox /var/mail/%u\nkey /etc/wiki/key\nmap hash:/etc/aliases\ntypes /etc/mime.types\nnames /etc/hosts\n\
         root /srv/site/public\nlocation /admin\nshare /mnt/nas/a\n# old /srv/old",
    );
    example.link("/etc/wiki/key", "../ssl/private/wiki.key");
    example.link("/srv/site/settings", "/etc/site/local");
    example.link("/srv/site/resolver", "/etc/resolv.conf");
    example.link("/etc/resolv.conf", "/srv/old");
    example.file("/etc/aliases.db", "\0");
    for file in
        ["/etc/ssl/private/wiki.key", "/etc/aliases", "/etc/aliases.old", "/etc/hosts", "/etc/site/local"]
    {
        example.file(file, "");
    }
    for directory in ["/var/mail", "/srv/site/public", "/srv/old", "/mnt"] {
        example.directory(directory);
    }

    let findings = example.survey().findings;
    assert_eq!(keys(&findings.mirrored), "/etc/site /etc/wiki /srv/site /var/mail");
    assert_eq!(keys(&findings.copied), "/etc/aliases /etc/aliases.db /etc/ssl/private/wiki.key");
    assert_eq!(keys(&findings.undecided), "/mnt/nas/a");
}

#[test]
fn what_was_installed_by_hand_is_mirrored_or_copied() {
    let mut example = Example::new();
    let files = ["/etc/systemd/system/app.service", "/etc/systemd/system/app.service.d/a.conf"];
    for file in
        files.into_iter().chain(["/usr/local/bin/app", "/opt/app/lib/a", "/etc/app.d/a", "/srv/app.db"])
    {
        example.file(file, "");
    }
    example.usage.description.unit_files = files.map(PathBuf::from).into();
    example.usage.description.commands =
        vec!["argv[]=/usr/bin/sh /usr/local/bin/app /opt/app/lib /etc/app.d".into()];
    example.usage.written.insert("/srv/app.db".into());

    let findings = example.survey().findings;
    assert_eq!(keys(&findings.mirrored), "/opt/app");
    assert_eq!(keys(&findings.copied), format!("/etc/app.d/a {} /usr/local/bin/app", files.join(" ")));
    assert_eq!(keys(&findings.undecided), "/srv/app.db");
}

#[test]
fn the_files_of_a_shared_user_are_asked_about_and_those_of_containers_are_not() {
    let mut example = Example::new();
    example.usage.uids = [0, WIKI, WWW_DATA].into();
    example.directory("/var/lib/wiki-home");
    example.directory("/srv/pages").uid = WIKI;
    example.file("/var/lib/site/uploads/a", "").uid = WWW_DATA;
    example.file("/var/spool/cron/crontabs/wiki", "@daily wiki clean").uid = WIKI;
    example.file("/var/lib/engine/layer/a", "").uid = WIKI;
    example.directory("/var/lib/engine").mode = 0o710;

    let belongings = example.survey();
    assert_eq!(keys(&belongings.findings.mirrored), "/srv/pages /var/lib/site /var/lib/wiki-home");
    assert_eq!(belongings.cron_jobs, [("/var/spool/cron/crontabs/wiki".into(), "runs as wiki".to_owned())]);
    assert_eq!(example.questions.take(), ["Mirror /var/lib/site (has files of the user www-data)?"]);

    example.answer = Some(false);
    let findings = example.survey().findings;
    assert_eq!(keys(&findings.mirrored), "/srv/pages /var/lib/wiki-home");
    assert_eq!(findings.declined, ["/var/lib/site".into()].into());
}

#[test]
fn the_homes_of_people_follow_a_service_with_logins_unless_they_lead_into_the_machine() {
    let mut example = Example::new();
    example.usage.uids = [0].into();
    for file in ["/home/ann/mail", "/home/bob/.ssh/authorized_keys", "/home/cat/notes"] {
        example.file(file, "");
    }
    assert_eq!(keys(&example.survey().findings.mirrored), "");

    example.package("Package: wiki", &["/etc/pam.d/wiki"]);
    assert_eq!(keys(&example.survey().findings.undecided), "/home/ann /home/bob /home/cat");

    example.file("/etc/wiki.conf", "pages = ~/wiki");
    example.usage.description.settings.insert("/etc/wiki.conf".into());
    let findings = example.survey().findings;
    assert_eq!(keys(&findings.mirrored), "/home/ann");
    assert_eq!(keys(&findings.undecided), "/home/bob /home/cat");
}

#[test]
fn a_directory_stays_clear_of_administrators_other_services_and_other_groups() {
    let mut example = Example::new();
    let written = ["/data/wiki/db/a", "/disk/wiki/a", "/home/cat/wiki/db/a"];
    for file in written.into_iter().chain(["/var/lib/names/cache", "/srv/taken/a"]) {
        example.file(file, "");
    }
    example.usage.written = written.map(PathBuf::from).into();
    example.usage.description.commands = vec!["/var/lib/names /srv/taken".into()];
    example.reserved = vec!["/disk/copy".into(), "/srv/taken".into()];
    example.neighbour("names.service", Some("names"), "").usage.written =
        ["/data/names/a", "/var/lib/names/cache"].map(PathBuf::from).into();

    let findings = example.survey().findings;
    assert_eq!(keys(&findings.mirrored), "/data/wiki /disk/wiki /home/cat/wiki");
    assert_eq!(keys(&findings.undecided), "/srv/taken /var/lib/names");
}

#[test]
fn units_that_use_the_data_move_with_it_if_no_machine_needs_its_own() {
    let mut example = Example::new();
    example.package("Package: wiki", &["/var/lib/wiki/"]);
    example.file("/usr/local/bin/dump", "cp -a /var/lib/wiki /srv/dumps");
    example.directory("/srv/dumps");
    example.directory("/opt/worker");
    example.file("/etc/cron.d/index", "@daily root index /var/lib/wiki/pages");
    example.file("/etc/cron.d/other", "@daily root other");

    example.neighbour("queue.service", None, "/opt/worker/queue");
    example.neighbour("worker.service", None, "/usr/bin/sh /opt/worker /var/lib/wiki");
    example.neighbour("dump.service", None, "/usr/local/bin/dump /var/lib/wiki").triggers =
        vec!["dump.timer".into()];
    example.neighbour("clean.service", Some("wiki"), "").triggers = vec!["clean.timer".into()];
    example.neighbour("monitor.service", Some("monitor"), "/usr/bin/monitor /var/lib/wiki");
    example.neighbour("sibling.service", Some("wiki"), "");
    example.neighbour("unrelated.service", None, "/srv/dumps");

    let belongings = example.survey();
    assert_eq!(
        keys(&belongings.further_units),
        "clean.timer dump.timer queue.service sibling.service worker.service"
    );
    assert_eq!(keys(&belongings.undecided_units), "monitor.service");
    assert_eq!(belongings.cron_jobs, [("/etc/cron.d/index".into(), "names /var/lib/wiki".to_owned())]);
    assert_eq!(keys(&belongings.findings.mirrored), "/opt/worker /var/lib/wiki");
    assert!(belongings.findings.copied.contains_key(Path::new("/usr/local/bin/dump")));
}

#[test]
fn a_project_has_its_volumes_as_they_are_and_its_other_files_are_copied() {
    let mut example = Example::new();
    let directories = ["/tmp/a/data", "/srv/b", "/srv/b/www", "/run/c", "/etc"];
    let files = ["/srv/a/compose.yml", "/srv/b/.env"];
    directories.into_iter().for_each(|directory| _ = example.directory(directory));
    files.into_iter().for_each(|file| _ = example.file(file, ""));

    let description = Description {
        directories: directories.map(PathBuf::from).into(),
        settings: files.iter().chain(&["/srv/a/.env"]).map(PathBuf::from).collect(),
        ..Description::default()
    };
    let findings = project::findings(&example.machine(), &description, &[]);
    assert_eq!(keys(&findings.mirrored), "/srv/b /tmp/a/data");
    assert_eq!(keys(&findings.copied), "/srv/a/compose.yml");
    assert_eq!(keys(&findings.undecided), "/etc");
}

#[test]
fn an_ignored_path_stays_with_each_machine_unless_it_is_part_of_a_mirrored_directory() {
    let data = testkit::TempDir::new();
    let found = || super::Findings {
        mirrored: [data.to_path_buf(), "/home/ann".into()].map(|path| (path, String::new())).into(),
        undecided: [("/home/admin".into(), String::new())].into(),
        ..Default::default()
    };

    let left = found().without(&["/home".into()]).unwrap();
    assert_eq!(left.directories(), [data.to_path_buf()]);
    assert!(left.undecided.is_empty() && left.declined.contains(Path::new("/home")));

    assert!(found().without(&[data.write("inside", "")]).is_err());
}

#[test]
fn a_daemon_that_the_service_calls_is_left_to_the_owner_and_other_stores_are_named() {
    let mut example = Example::new();
    example.package("Package: wiki", &["/etc/wiki/wiki.conf"]);
    example.file("/etc/wiki/wiki.conf", "pass unix:/run/php.sock;");
    example.neighbour("php.service", Some("php"), "php").offer.unix_sockets.push("/run/php.sock".into());

    for (name, file, is_taken) in [
        ("db", "/var/lib/db/table", true),
        ("queue", "/var/lib/queue/log", false),
        ("bus", "/run/bus/pid", true),
    ] {
        let daemon = example.neighbour(&format!("{name}.service"), Some(name), name);
        daemon.offer = Offer { listens: true, is_taken, ..Offer::default() };
        daemon.usage.written.insert(file.into());
    }

    let unasked = example.survey();
    assert_eq!(keys(&unasked.undecided_units), "db.service php.service");
    assert_eq!(unasked.other_stores, ["queue.service"]);

    example.usage.uids.insert(WWW_DATA);
    example.neighbours[0].usage.uids.insert(WWW_DATA);
    assert_eq!(keys(&example.survey().further_units), "php.service");

    example.answer = Some(true);
    assert_eq!(keys(&example.survey().further_units), "db.service php.service");
}
