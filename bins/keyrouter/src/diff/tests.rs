use common::ring::Algorithm;
use daemon::Failure;
use testkit::TempDir;

use super::*;

const OPTIONS: LoadOptions = LoadOptions { algorithm: Algorithm::Ring, hold_empty: false, max_size: 10_000 };
const KEYS: u64 = 20_000;

fn diff(old: &str, new: &str, json: bool) -> String {
    let [out, aside] = diff_by(old, new, Keys::Sample(KEYS), json);
    assert_eq!(aside, "");
    out
}

fn diff_by(old: &str, new: &str, keys: Keys<'_>, json: bool) -> [String; 2] {
    let dir = TempDir::new();
    let (mut out, mut aside) = (Vec::new(), Vec::new());
    run([&dir.write("old", old), &dir.write("new", new)], &OPTIONS, keys, json, &mut out, &mut aside)
        .unwrap();
    [out, aside].map(|bytes| String::from_utf8(bytes).unwrap())
}

fn service(name: &str, nodes: &str) -> String {
    format!("[[Services]]\nName='{name}'\nNodes=[{nodes}]\n")
}

#[test]
fn an_added_node_takes_its_share_and_nothing_else_moves() {
    let json = diff(&service("s", "'a','b','c'"), &service("s", "'d','c','b','a'"), true);
    let report: serde_json::Value = serde_json::from_str(&json).unwrap();
    assert!(json.ends_with("}\n"));
    let found = &report["services"][0];
    let number = |value: &serde_json::Value| value.as_f64().unwrap();
    assert_eq!((&found["status"], number(&found["needed"])), (&"changed".into(), 0.25));
    let moved = number(&found["moved"]);
    assert!((moved - 0.25).abs() < 0.05, "{moved}");
    let nodes = found["nodes"].as_array().unwrap();
    assert_eq!(nodes.iter().map(|node| node["address"].as_str().unwrap()).collect::<String>(), "abcd");
    for node in &nodes[..3] {
        assert_eq!(number(&node["gained"]), 0.0);
        assert!((number(&node["before"]) - number(&node["lost"]) - number(&node["after"])).abs() < 1e-9);
    }
    assert_eq!([&nodes[3]["gained"], &nodes[3]["after"]], [&found["moved"]; 2]);
}

#[test]
fn the_names_in_json_are_those_of_the_documentation() {
    let old = format!("{}{}", service("s", "'a'"), service("gone", "'x','y'"));
    let new = format!("{}{}", service("new", ""), service("s", "'b'"));
    assert_eq!(
        diff(&old, &new, true),
        "{\"keys\":20000,\"services\":[\
         {\"name\":\"s\",\"status\":\"changed\",\"algorithm_before\":\"ring\",\"algorithm_after\":\"ring\",\
         \"nodes_before\":1,\"nodes_after\":1,\"moved\":1.0,\"needed\":1.0,\"nodes\":[\
         {\"address\":\"a\",\"before\":1.0,\"after\":0.0,\"lost\":1.0,\"gained\":0.0},\
         {\"address\":\"b\",\"before\":0.0,\"after\":1.0,\"lost\":0.0,\"gained\":1.0}]},\
         {\"name\":\"gone\",\"status\":\"removed\",\"algorithm_before\":\"ring\",\"algorithm_after\":null,\
         \"nodes_before\":2,\"nodes_after\":null,\"moved\":null,\"needed\":null,\"nodes\":[]},\
         {\"name\":\"new\",\"status\":\"added\",\"algorithm_before\":null,\"algorithm_after\":\"ring\",\
         \"nodes_before\":null,\"nodes_after\":0,\"moved\":null,\"needed\":null,\"nodes\":[]}]}\n"
    );
}

#[test]
fn a_named_node_has_its_name_and_newest_address() {
    let old = service("s", "{Name='moved',Address='m:1'},{Name='gone',Address='g:1'},'a:1'");
    let new = service("s", "{Name='moved',Address='m:2'},'a:1'");
    let report: serde_json::Value = serde_json::from_str(&diff(&old, &new, true)).unwrap();
    let nodes = report["services"][0]["nodes"].as_array().unwrap();
    let found: Vec<_> = nodes.iter().map(|node| (node["name"].as_str(), node["address"].as_str())).collect();
    assert_eq!(found, [(Some("moved"), Some("m:2")), (Some("gone"), Some("g:1")), (None, Some("a:1"))]);
    let table = diff(&old, &new, false);
    assert!(table.contains("\n  moved ") && !table.contains("m:2"), "{table}");
}

#[test]
fn the_table_says_the_same() {
    let old = [service("s", "'a'"), service("gone", "'x','y'"), service("same", "'m','n'")].concat();
    let new = [service("new", ""), service("s", "'longer:1'"), service("same", "'n','m'")].concat();
    assert_eq!(
        diff(&old, &new, false),
        "service \"s\": 100.00 % of 20000 keys move, 100.00 % have to (ring, 1 node -> ring, 1 node)\n\
         \x20 node       before    after     lost   gained\n\
         \x20 a        100.00 %   0.00 % 100.00 %   0.00 %\n\
         \x20 longer:1   0.00 % 100.00 %   0.00 % 100.00 %\n\
         service \"gone\": removed (ring, 2 nodes)\n\
         service \"same\": unchanged (ring, 2 nodes)\n\
         service \"new\": added (ring, 0 nodes)\n"
    );
    assert_eq!(diff("", "", false), "neither file has a service\n");
}

#[test]
fn another_algorithm_moves_keys_that_would_not_have_to() {
    let nodes = service("s", "'a','b','c'");
    let json = diff(&nodes, &format!("Algorithm='rendezvous'\n{nodes}"), true);
    let report: serde_json::Value = serde_json::from_str(&json).unwrap();
    let found = &report["services"][0];
    assert_eq!(found["algorithm_after"], "rendezvous");
    assert_eq!(found["needed"], 0.0);
    assert!(found["moved"].as_f64().unwrap() > 0.5);
}

#[test]
fn a_side_may_be_a_pipe() {
    let dir = TempDir::new();
    let pipe = dir.join("pipe");
    rustix::fs::mkfifoat(rustix::fs::CWD, &pipe, rustix::fs::Mode::RWXU).unwrap();
    let new = dir.write("new", service("s", "'a'"));
    let mut out = Vec::new();
    std::thread::scope(|scope| {
        scope.spawn(|| std::fs::write(&pipe, service("s", "'b'")).unwrap());
        run([&pipe, &new], &OPTIONS, Keys::Sample(KEYS), false, &mut out, &mut Vec::new()).unwrap();
    });
    assert!(String::from_utf8(out).unwrap().starts_with("service \"s\": 100.00 % of 20000 keys move"));
}

#[test]
fn a_bad_file_on_either_side_is_exit_78() {
    let dir = TempDir::new();
    let (good, bad) = (dir.write("good", ""), dir.write("bad", "x = 1"));
    for (old, new) in [(&good, &bad), (&bad, &good), (&bad, &bad)] {
        let error = run([old, new], &OPTIONS, Keys::Sample(KEYS), false, &mut Vec::new(), &mut Vec::new())
            .unwrap_err();
        assert_eq!(error.downcast_ref().map(Failure::exit_code), Some(78));
    }
}

#[test]
fn zones_are_shown_and_a_moved_shard_moves_its_keys() {
    let old = service("s", "{Shard='s1',Address='h1',Zone='a'}") + &service("t", "{Address='x',Zone='a'}");
    let new = service("s", "{Shard='s1',Address='h2',Zone='b'}") + &service("t", "{Address='x',Zone='b'}");
    assert_eq!(
        diff(&old, &new, false),
        "service \"s\": 100.00 % of 20000 keys move, 100.00 % have to (ring, 1 node -> ring, 1 node)\n\
         \x20 node       before    after     lost   gained  zone\n\
         \x20 s1 on h1 100.00 %   0.00 % 100.00 %   0.00 %  a\n\
         \x20 s1 on h2   0.00 % 100.00 %   0.00 % 100.00 %  b\n\
         service \"t\": 0.00 % of 20000 keys move, 0.00 % have to (ring, 1 node -> ring, 1 node)\n\
         \x20 node   before    after     lost   gained  zone\n\
         \x20 x    100.00 % 100.00 %   0.00 %   0.00 %  a -> b\n"
    );
    let json = diff(&old, &new, true);
    assert!(json.contains(r#"{"shard":"s1","address":"h2","zone":"b","before":0.0,"#), "{json}");
    assert!(json.contains(r#"{"address":"x","zone":"b","zone_before":"a","before":1.0,"#), "{json}");
}

#[test]
fn real_keys_that_move_are_listed_for_each_changed_service() {
    let old = [service("s", "'a'"), service("same", "'m'"), service("filled", "")].concat();
    let new =
        [service("s", "{Name='n',Address='b'}"), service("same", "'m'"), service("filled", "'f'")].concat();
    let keys = || Keys::File(KeyFile::new("keys", &b"k 1\r\n\"\n"[..]));
    let [out, aside] = diff_by(&old, &new, keys(), false);
    assert_eq!(out, "k 1\ta\tb\ts\nk 1\t-\tf\tfilled\n\"\ta\tb\ts\n\"\t-\tf\tfilled\n");
    assert!(aside.starts_with("service \"s\": 100.00 % of 2 keys move"), "{aside}");
    let [out, aside] = diff_by(&old, &new, keys(), true);
    let report: serde_json::Value = serde_json::from_str(&out).unwrap();
    assert_eq!(
        report["moves"][3],
        serde_json::json!({"key": "\"", "from": null, "to": "f", "service": "filled"})
    );
    assert_eq!((&report["keys"], &report["services"][0]["moved"], &*aside), (&2.into(), &1.0.into(), ""));
}

fn first_service(old: &str, new: &str) -> serde_json::Value {
    let mut report: serde_json::Value = serde_json::from_str(&diff(old, new, true)).unwrap();
    report["services"][0].take()
}

#[test]
fn a_hash_tag_that_is_added_changed_or_removed_moves_the_keys_that_have_it() {
    let plain = service("s", "'a','b','c'");
    let tagged = |tag: &str| format!("{plain}HashTag='{tag}'\n");

    for (old, new) in [
        (plain.clone(), tagged("{}")),
        (tagged("{}"), plain.clone()),
        (tagged("{}"), tagged("[]")),
        (plain.clone(), tagged("--")),
    ] {
        let moved = first_service(&old, &new)["moved"].as_f64().unwrap();
        assert!((moved - 2.0 / 3.0).abs() < 0.03, "{moved} from {old} to {new}");
    }

    let found = first_service(&tagged("{}"), &tagged("[]"));
    assert_eq!([&found["hash_tag_before"], &found["hash_tag_after"]], ["{}", "[]"]);
    let table = diff(&plain, &tagged("{}"), false);
    assert!(table.contains("of 20000 keys with a tag move"), "{table}");
    assert!(table.contains("\n  HashTag changes from none to \"{}\"; to see how many"), "{table}");
}

#[test]
fn real_keys_get_no_tag() {
    let plain = service("s", "'a','b','c'");
    let keys = Keys::File(KeyFile::new("keys", &b"k1\nk2\nk3\nk4\n"[..]));

    let [out, aside] = diff_by(&plain, &format!("{plain}HashTag='{{}}'\n"), keys, false);
    assert_eq!(out, "");
    assert!(aside.starts_with("service \"s\": 0.00 % of 4 keys move"), "{aside}");
}

#[test]
fn zones_move_copies_and_no_owner() {
    let zoned = |zones: [&str; 4]| {
        let nodes: Vec<_> =
            (0..).zip(zones).map(|(at, zone)| format!("{{Address='n{at}',Zone='{zone}'}}")).collect();
        service("s", &nodes.join(","))
    };
    let plain = service("s", "'n0','n1','n2','n3'");
    let paired = zoned(["a", "a", "b", "b"]);

    // Of the three nodes that could be second, one is in the owner's zone.
    let found = first_service(&plain, &paired);
    assert_eq!(found["moved"], 0.0);
    assert!((found["second_moved"].as_f64().unwrap() - 1.0 / 3.0).abs() < 0.05, "{found}");
    assert!(diff(&plain, &paired, false).contains("of the keys get another second node"));

    assert_eq!(first_service(&paired, &zoned(["x", "x", "y", "y"]))["second_moved"], 0.0);
}
