//! Upgrades of the service's packages and images, as the manual describes them.

use system_tests::root;

use crate::INSTALL_PROJECT;
use crate::machines::{Lab, Machine};
use crate::setup::{until_whole, without_kills};

const PAGE: &str = "docs/operations/standby-runner.md";

fn query(statement: &str) -> String {
    format!(
        "cd /; runuser -u postgres -- psql --port 5432 --no-align --tuples-only --command \"{statement}\""
    )
}

/// The block of commands in the manual that has this text.
fn recipe_with(text: &str) -> String {
    let page = std::fs::read_to_string(root().join(PAGE)).unwrap();
    let mut blocks = page.split("```sh\n").skip(1).filter_map(|rest| rest.split("```").next());
    blocks.find(|block| block.contains(text)).unwrap().to_owned()
}

async fn expect_version_and_rows(machine: &Machine, version: &str, rows: &str) {
    assert!(machine.until(&query("show server_version")).await.starts_with(version));
    assert_eq!(machine.sh(&query("select count(*) from notes")), rows);
}

#[tokio::test]
async fn postgresql_gets_a_new_major_version_by_the_manual() {
    let lab = Lab::with_more(3, "muster/postgres-test", include_str!("postgres.Dockerfile")).await;
    let [first, second, third] = &lab.machines[..] else { unreachable!() };
    lab.on_each("echo \"listen_addresses = '*'\" >>/etc/postgresql/15/main/postgresql.conf; systemctl restart postgresql");
    first.until(&query("create table notes as select generate_series(1, 1000) as id")).await;

    let join = without_kills(first, "standby-runner setup --unit postgresql --address $HERE --yes");
    for machine in [second, third] {
        machine.sh(&format!("{join} --yes"));
    }
    until_whole(first).await;

    eprintln!("{}", first.sh(&recipe_with("pg_upgradecluster")));
    expect_version_and_rows(first, "17.", "1000").await;
    first.sh(&query("insert into notes values (1001)"));
    eprintln!("{}", first.sh(&recipe_with("pg_dropcluster")));
    until_whole(first).await;

    lab.cut_power(first);
    let primary = second.until("standby-runner status --json | grep -o '\"primary\":\"10.0.0.[23]'").await;
    expect_version_and_rows(if primary.contains("0.2") { second } else { third }, "17.", "1001").await;
}

/// Builds an image that differs from the project's by a variable.
fn build_release(machine: &Machine, name: &str, release: u32) {
    machine.sh(&format!(
        "base=$(docker create programs sh); docker commit --change 'ENV RELEASE={release}' $base {name}; docker rm $base"
    ));
}

/// Ends with the first machine as the primary, as it began.
async fn carry_release_to_all(lab: &Lab, release: u32) {
    let first = &lab.machines[0];
    // At once, before the runner's next inspection of the project.
    let printed = first.sh("standby-runner protect --yes");
    assert_eq!(printed.matches("  the image programs").count(), 2, "{printed}");
    until_whole(first).await;

    for machine in lab.machines.iter().rev() {
        machine.until("standby-runner switchover --to $HERE:7160").await;
        let running = machine.sh("docker exec $(docker ps --quiet --filter name=db) sh -c 'echo $RELEASE'");
        assert_eq!(running, release.to_string(), "on {}", machine.ipv4());
    }
    until_whole(first).await;
}

#[tokio::test]
async fn protect_sends_a_rebuilt_image_and_one_with_a_new_tag() {
    let lab = Lab::new(3).await;
    let [first, second, third] = &lab.machines[..] else { unreachable!() };
    lab.on_each(&format!("{INSTALL_PROJECT}\ncd /srv/notes && sed -i '/^  beat:/,/beats:/d' compose.yml"));
    first.sh("docker save programs >/beats/image; cd /srv/notes && docker-compose up --detach");
    lab.on_each("docker load </beats/image");

    let join =
        without_kills(first, "standby-runner setup --compose /srv/notes/compose.yml --address $HERE --yes");
    for machine in [second, third] {
        machine.sh(&format!("{join} --yes"));
    }
    until_whole(first).await;

    let original = second.sh("docker images --quiet programs");
    // Each command runs at once, before the runner's next inspection of the project.
    for command in ["status", "switchover", "drill --yes"] {
        build_release(first, "programs", 1);
        first.refuses(&format!("standby-runner {command}"), 1, "it has other images than the primary");

        first.sh(&format!("docker tag {original} programs && standby-runner status"));
    }

    build_release(first, "programs", 2);
    carry_release_to_all(&lab, 2).await;
    assert_eq!(second.sh("docker images --quiet standby-runner-replaced"), original);

    build_release(first, "programs:3", 3);
    first.sh("sed -i 's/image: programs/&:3/' /srv/notes/compose.yml");
    carry_release_to_all(&lab, 3).await;
}
