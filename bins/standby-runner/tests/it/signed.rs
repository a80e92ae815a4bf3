//! What someone can do who may write to the store, and lacks the group's secret.

use std::fs;
use std::net::TcpStream;

use serde_json::{Value, json};
use testkit::{eventually, free_port};

use crate::harness::{Group, SOON};

/// Returns the record as it was.
async fn edit_record(group: &Group, edit: impl Fn(&mut Value)) -> Value {
    let store = gone::lock::dial(&group.lock).unwrap();
    let mut register = store.register(&gone::lock::Id::new(group.id).unwrap(), SOON).unwrap();

    loop {
        let stored = register.read().await.unwrap().unwrap();
        let old: Value = serde_json::from_str(&stored.text).unwrap();
        let mut new = old.clone();
        edit(&mut new);
        if new == old {
            return old;
        }

        new["counter"] = (old["counter"].as_u64().unwrap() + 1).into();
        if register.write(stored.version, &new.to_string()).await.unwrap().is_some() {
            return old;
        }
    }
}

async fn until_stored(group: &Group, amendments: &Value) {
    eventually("the primary to sign the amendments", SOON, async || {
        let record = edit_record(group, |_| {}).await;
        (record["amendments"] == *amendments && record["signature"].is_object()).then_some(())
    })
    .await;
}

fn port_to_service(group: &Group) -> (u16, String) {
    let public = free_port();
    (public, format!("127.0.0.1:{public}=127.0.0.1:{}", group.machines[0].service))
}

#[tokio::test]
async fn a_port_that_is_forged_or_was_undone_is_not_opened() {
    testkit::needs::root();
    let mut group = Group::new().up().await;
    let (public, port) = port_to_service(&group);

    group.done(&format!("protect --yes --port {port}")).await;
    let with_port = edit_record(&group, |_| {}).await;
    group.done(&format!("protect --undo --port {public}")).await;

    for fields in [&["amendments"][..], &["amendments", "signature"]] {
        edit_record(&group, |record| {
            fields.iter().for_each(|field| record[field] = with_port[field].clone())
        })
        .await;
        until_stored(&group, &Value::Null).await;
    }

    // Nor does a command sign what it finds, or a runner take it at its start.
    (0..3).for_each(|machine| _ = group.runner(machine).kill9());
    edit_record(&group, |record| record["amendments"] = json!({"ports": [port]})).await;
    group.says("ignore /srv/cache", 1, "not signed with this secret").await;

    for _ in 0..2 {
        (0..3).for_each(|machine| _ = group.start(machine));
        group.whole().await;
        assert!(TcpStream::connect(("127.0.0.1", public)).is_err());
        (0..3).for_each(|machine| _ = group.runner(machine).kill9());
    }
}

#[tokio::test]
async fn what_0_5_has_recorded_is_applied_and_signed_after_the_upgrade() {
    testkit::needs::root();
    let mut group = Group::new().up().await;
    let remembered = |machine| group.dir.join(format!("state{machine}/record.json"));
    let files = [0, 1, 2].map(remembered);
    eventually("each runner to remember", SOON, async || {
        files.iter().all(|file| file.exists()).then_some(())
    })
    .await;

    // Machine 2 was away when that version recorded the last addition.
    group.runner(2).kill9();
    assert_eq!(group.ask(0, "put without 2").await, "ok");
    (0..2).for_each(|machine| _ = group.runner(machine).kill9());

    let amendments =
        json!({"directories": [], "files": [], "ports": [], "units": [], "ignored": ["/srv/cache"]});
    let as_of_0_5 = |record: &mut Value, has_addition: bool| {
        record.as_object_mut().unwrap().remove("signature");
        if has_addition {
            record["amendments"] = amendments.clone();
        }
    };
    edit_record(&group, |record| as_of_0_5(record, true)).await;
    for (machine, file) in files.iter().enumerate() {
        let mut record = serde_json::from_slice(&fs::read(file).unwrap()).unwrap();
        as_of_0_5(&mut record, machine < 2);
        fs::write(file, record.to_string()).unwrap();
    }

    (0..3).for_each(|machine| _ = group.start(machine));
    group.whole().await;
    until_stored(&group, &amendments).await;

    edit_record(&group, |record| {
        as_of_0_5(record, false);
        record["amendments"]["ports"] = json!(["9000"]);
    })
    .await;
    until_stored(&group, &amendments).await;
}
