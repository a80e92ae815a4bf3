//! Follows `docs/guide/your-service.md` word for word, under a writing client.

mod author;
mod project;

use std::collections::BTreeSet;
use std::time::Instant;

use system_tests::read;
use testkit::{eventually, needs};

use self::author::{Author, Notes};
use self::project::{DATA, Project};
use crate::containers::clear_stale;
use crate::stage::SOON;

/// Prints each note of one copy, with all of its columns.
const PRINT_NOTES: &str = r#"python3 -c 'import sqlite3, sys
for note in sqlite3.connect(sys.argv[1]).execute("SELECT * FROM notes"): print(*note)'"#;

/// A reader of the guide, who takes its sections in order.
struct Reader {
    project: Project,
    sections: std::vec::IntoIter<String>,
}

impl Reader {
    fn new() -> Self {
        let page = read("docs/guide/your-service.md");
        let sections: Vec<String> = page.split("\n## ").skip(1).map(str::to_owned).collect();
        Self { project: Project::new(), sections: sections.into_iter() }
    }

    fn follow(&mut self, heading: &str) {
        let section = self.sections.next().expect("the guide has another section");
        assert_eq!(section.lines().next(), Some(heading));

        let began = Instant::now();
        self.project.follow(&section);
        eprintln!("{heading}: {:.0?}", began.elapsed());
    }

    /// Follows a section, after which there are so many copies. Returns the requests that have failed meanwhile.
    async fn follow_under_load(&mut self, heading: &str, copies: usize, author: &Author) -> Vec<String> {
        self.follow(heading);
        self.assert_nothing_is_lost(copies, author).await;
        author.take_failures()
    }

    async fn follow_without_a_failure(&mut self, heading: &str, copies: usize, author: &Author) {
        let failures = self.follow_under_load(heading, copies, author).await;
        assert!(failures.is_empty(), "{heading}: {failures:?}");
    }

    /// Each acknowledged note is listed once, under its id, and all copies have the same rows up to the last of them.
    async fn assert_nothing_is_lost(&self, count: usize, author: &Author) {
        let acknowledged = author.after_one_more().await;
        let listed = author.listed().await;

        let distinct: Notes = listed.iter().cloned().collect();
        assert_eq!(distinct.len(), listed.len(), "a note is doubled: {listed:?}");
        for (text, id) in &acknowledged {
            assert_eq!(distinct.get(text), Some(id), "{text}");
        }

        let copies = self.copies();
        assert_eq!(copies.len(), count);
        self.project.run("docker compose exec proxy spawn-proxy wait");

        let last_id = *acknowledged.values().max().unwrap();
        let tables: BTreeSet<Vec<String>> =
            copies.iter().map(|copy| self.rows_up_to(last_id, copy)).collect();
        assert_eq!(tables.len(), 1, "the copies differ: {tables:?}");
        assert!(tables.first().unwrap().len() >= acknowledged.len());
    }

    fn copies(&self) -> Vec<String> {
        let containers = self.project.run("docker compose ps --format '{{.ID}} {{.Service}}'");
        containers.lines().filter_map(|line| Some(line.split_once(" app")?.0.to_owned())).collect()
    }

    fn rows_up_to(&self, last_id: u64, copy: &str) -> Vec<String> {
        let rows = self.project.run(&format!("docker exec {copy} {PRINT_NOTES} {DATA}/notes.db"));
        let id_of = |row: &str| row.split(' ').next().unwrap().parse::<u64>().unwrap();
        rows.lines().filter(|row| id_of(row) <= last_id).map(str::to_owned).collect()
    }

    /// Follows a section that must replace every container of the application.
    async fn deploy(&mut self, heading: &str, copies: usize, author: &Author) {
        let before = self.copies();
        self.follow_without_a_failure(heading, copies, author).await;
        assert!(self.copies().iter().all(|copy| !before.contains(copy)));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn its_guide_is_true_and_no_note_is_lost_or_doubled() {
    needs::docker();
    clear_stale();
    let mut reader = Reader::new();

    operate_three_named_copies(&mut reader).await;
    operate_copies_in_consul(&mut reader).await;
    assert_eq!(reader.sections.next(), None);
}

async fn operate_three_named_copies(reader: &mut Reader) {
    reader.follow("Start");
    let author = Author::log_in(reader.project.proxy).await;

    let failures = reader.follow_under_load("A failover", 3, &author).await;
    assert!(failures.len() <= 1, "{failures:?}");

    reader.deploy("A rolling deploy", 3, &author).await;
    reader.follow_without_a_failure("A migration", 3, &author).await;
    reader.follow_under_load("A fourth copy", 4, &author).await;
    reader.follow_without_a_failure("A lost volume", 4, &author).await;

    let saved = author.after_one_more().await;
    reader.follow_without_a_failure("A backup", 4, &author).await;
    let refusal = reader.project.try_run("./restore.sh backups/monday").unwrap_err();
    assert!(refusal.contains("has volumes"), "{refusal}");

    reader.follow("Its restore");
    author.go_back_to(saved);
    reader.assert_nothing_is_lost(4, &author).await;
    author.take_failures();

    reader.follow_without_a_failure("A nightly job", 4, &author).await;
    eventually("the job to run", SOON, async || {
        let logs = reader.project.run("docker compose logs nightly");
        logs.contains(r#"{"removed": 0}"#).then_some(())
    })
    .await;
}

async fn operate_copies_in_consul(reader: &mut Reader) {
    reader.follow("With Consul and `--scale`");
    let author = Author::log_in(reader.project.proxy).await;

    reader.deploy("Scaling and deploying there", 4, &author).await;
}
