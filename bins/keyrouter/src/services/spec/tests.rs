use std::fmt::Write as _;
use std::sync::Arc;

use super::*;

/// Parses `content` and returns the spec, the problems and the warnings.
fn read(content: impl AsRef<[u8]>, default: Algorithm) -> (Option<Spec>, Vec<String>, Vec<String>) {
    let mut problems = Problems::default();
    let spec = Spec::parse("f", content.as_ref(), default, &mut problems);
    assert_eq!(spec.is_some(), problems.is_empty());
    // Parsing the file as a whole must give the same result as parsing it by sections.
    let mut findings = Findings::default();
    let whole = Reader::new(content.as_ref(), &mut findings).and_then(|reader| reader.read(default));
    assert_eq!(spec, findings.report("f", &mut Problems::default()).then_some(whole).flatten());
    let warnings = problems.warnings().map(ToString::to_string).collect();
    (spec, problems.iter().map(ToString::to_string).collect(), warnings)
}

fn good(content: impl AsRef<[u8]>) -> (Spec, Vec<String>) {
    let (spec, problems, warnings) = read(content, Algorithm::Ring);
    (spec.unwrap_or_else(|| panic!("{problems:?}")), warnings)
}

const WHOLE: &str = r#"# a comment
Algorithm = "rendezvous"

[[Services]]
Name = "foo"
Nodes = ["a:1", { Address = "b:1", Weight = 2 },
  {Address = "c:1"}, { Weight = 0.5, Address = 'd"1' }, ]

[[Services]]
  Name = ""
  Algorithm = "Keyrouter-0.2"
  Nodes = [
    "x",
    "y ",
  ]
[[Services]]
Name = "no nodes"
[[Services]]
Name = "empty"
Nodes = []
"#;

#[test]
fn a_whole_file_is_read() {
    let (spec, warnings) = good(WHOLE);
    assert_eq!(warnings, [r#"f:14: node "y " begins or ends with white space"#]);
    assert_eq!(spec.algorithm, Some(Algorithm::Rendezvous));
    let service = |name: &str, algorithm, nodes: &[(&str, f64)]| ServiceSpec {
        name: name.into(),
        algorithm,
        nodes: nodes.iter().map(|&(name, weight)| (name.into(), weight)).collect(),
        ..ServiceSpec::default()
    };
    let expected = [
        service("foo", None, &[("a:1", 1.0), ("b:1", 2.0), ("c:1", 1.0), ("d\"1", 0.5)]),
        service("", Some(Algorithm::Keyrouter02), &[("x", 1.0), ("y ", 1.0)]),
        ServiceSpec { omits_nodes: true, ..service("no nodes", None, &[]) },
        service("empty", None, &[]),
    ];
    assert_eq!(spec.services, expected.map(Arc::new));
    assert_eq!(spec.node_count(), 6);
    assert_eq!(spec.algorithm_of(&spec.services[0], Algorithm::Ring), Algorithm::Rendezvous);
    assert_eq!(spec.algorithm_of(&spec.services[1], Algorithm::Ring), Algorithm::Keyrouter02);
}

#[test]
fn only_sections_that_changed_are_read_again() {
    let mut sections = Sections::default();
    let mut read = |text: &str, default| {
        Spec::parse_again("f", text.as_bytes(), default, &mut sections, &mut Problems::default())
            .unwrap()
            .services
    };
    let section = |name: &str, node: &str| format!("[[Services]]\nName = '{name}'\nNodes = ['{node}']\n");
    let text = format!("# Services\nAlgorithm = 'ring'\n{}{}", section("a", "1"), section("b", "1"));
    let first = read(&text, Algorithm::Ring);
    let second = read(
        &format!("{text}{}", section("c", "1")).replace("'b'\nNodes = ['1'", "'b'\nNodes = ['2'"),
        Algorithm::Ring,
    );
    let same: Vec<bool> = first.iter().zip(&second).map(|(one, other)| Arc::ptr_eq(one, other)).collect();
    assert_eq!((same, second.len()), (vec![true, false], 3));
    assert_eq!(second[1].nodes, [("2".into(), 1.0)]);
    let checked_anew = read(&text.replace("'ring'", "'rendezvous'"), Algorithm::Ring);
    assert!(!Arc::ptr_eq(&checked_anew[0], &first[0]));
}

#[test]
fn misleading_headers_begin_no_section() {
    for text in [
        "[[Services]]\nName = \"\"\"\n[[Services]]\nName = 'a'\n\"\"\"",
        "Services = []\n[[Services]]\nName = 'a'",
        "[[Services]]\nNodes = [\n[[Services]]\n]",
        "[[Services]]\nName = 'a'\n[[services]]\nName = 'b'",
        "[[Services]]\nName = 'a'\n[[Services]]\nName = 'a'",
    ] {
        read(text, Algorithm::Ring);
    }
    let (spec, _) = good("[[Services]]\nName = \"\"\"\n[[Services]]\n\"\"\"");
    assert_eq!(&*spec.services[0].name, "[[Services]]\n");
}

#[test]
fn equivalent_toml_forms_give_the_same_spec() {
    let (spec, _) = good(WHOLE);
    assert_eq!(good(WHOLE.replace('\n', "\r\n")).0, spec);
    assert_eq!(good(format!("\u{feff}{WHOLE}")).0, spec);
    let lower = WHOLE.replace("Services", "SERVICES").replace("Name", "name").replace("Nodes", "nodes");
    assert_eq!(good(lower.replace("Address", "address").replace("Weight", "weight")).0, spec);
    let inline = good("services = [{Name = 'a', Nodes = ['b']},\n {Name = 'c'}]").0;
    assert_eq!(inline.services.iter().map(|service| &*service.name).collect::<Vec<_>>(), ["a", "c"]);
    assert_eq!(good("").0, Spec { omits_services: true, ..Spec::default() });
    assert_eq!(good("Services = []").0, Spec::default());
}

#[test]
fn problems_name_their_line() {
    let table: &[(&str, &[&str])] = &[
        ("[[Services]]\nName = 7", &["f:2: 'Name' must be a string, not a whole number"]),
        (
            "\n[[Services]]\nNodes = []",
            &["f:2: service has no name: write Name = \"...\" (Name = \"\" is allowed)"],
        ),
        (
            "[Services]\nName = 'a'",
            &["f:1: 'Services' must be a list of tables, each starting with [[Services]], not a table"],
        ),
        (
            "Services = 'a'",
            &["f:1: 'Services' must be a list of tables, each starting with [[Services]], not a string"],
        ),
        ("Services = [\n1, {Name = 'a'}]", &["f:2: 'Services' must contain tables, not a whole number"]),
        ("[[Services]]\nName = 'a'\nNodes = 'b'", &["f:3: 'Nodes' must be a list, not a string"]),
        (
            "[[Services]]\nName = 'a'\nNodes = ['b',\n1.5, true]",
            &[
                "f:4: 'Nodes' must contain addresses, not a floating-point number",
                "f:4: 'Nodes' must contain addresses, not a boolean",
            ],
        ),
        (
            "[[Services]]\nName = 'a'\nNodes = [\n{Weight = 2}]",
            &["f:4: node has no address: write { Address = \"...\" }"],
        ),
        (
            "[[Services]]\nName = 'a'\nNodes = [{Address = 2}]",
            &["f:3: 'Address' must be a string, not a whole number"],
        ),
        (
            "[[Services]]\nName = 'a'\nNodes = [{Address = 'a', Weight = '2'}]",
            &["f:3: 'Weight' must be a number, not a string"],
        ),
        (
            "[[Services]]\nName = 'a'\nAlgorithm = 'ketama'\nNodes = ['c:11211:1']",
            &[
                "f:4: node \"c:11211:1\" has a weight in its address: write { Address = \"HOST:PORT\", Weight = 1 }, \
               and any name as Name",
            ],
        ),
        ("Algorithm = 1", &["f:1: 'Algorithm' must be a string, not a whole number"]),
        (
            "\nAlgorithm = 'rung'",
            &["f:2: \"rung\" is not an algorithm: choose one of ring, keyrouter-0.2, rendezvous, ketama, \
               ketama-fnv1a_64, ketama-fnv1_64, ketama-fnv1a_32, ketama-fnv1_32, ketama-murmur, \
               ketama-crc32a, ketama-one_at_a_time"],
        ),
        (
            "[[Services]]\nName = 'a'\nHashTag = '{'",
            &["f:3: 'HashTag' must be two ASCII characters, such as \"{}\""],
        ),
        ("[[Services]]\nName = 'a'\nNode = []", &["f:3: unknown key 'Node': did you mean 'Nodes'?"]),
        ("[[Servces]]\nName = 'a'", &["f:1: unknown key 'Servces': did you mean 'Services'?"]),
        (
            "[[Services]]\nName = 'a'\nNodes=[\n{address='b', weigth=1}]",
            &["f:4: unknown key 'weigth': did you mean 'Weight'?"],
        ),
        ("colour = 1", &["f:1: unknown key 'colour'"]),
        (
            "algorithm = 'ring'\nservices = 'a.toml'",
            &["f:2: this is a file of keyrouter's settings, not of services"],
        ),
        (
            "log-level = 'warn'\n[tls]\ncert = 'c'",
            &["f:1: this is a file of keyrouter's settings, not of services"],
        ),
        (
            "[[Services]]\nName = 'a'\nname = 'a'",
            &["f:3: 'name' duplicates 'Name' on line 2 (keys ignore case): keep one"],
        ),
        (
            "[[services]]\nName = 'a'\n[[Services]]\nName = 'b'",
            &["f:3: 'Services' duplicates 'services' on line 1 (keys ignore case): keep one"],
        ),
        (
            "[[Services]]\nName = 'a'\n\n[[Services]]\nName = 'a'",
            &["f:4: service \"a\" is already defined on line 1: merge the two"],
        ),
        (
            "[[Services]]\nName='a'\nNodes = ['x',\n'y', {Address='x',\nWeight=2}]",
            &["f:4: node \"x\" of service \"a\" has weight 2, but weight 1 on line 3: keep one"],
        ),
        ("[[Services]]\nName='a'\nNodes = ['']", &["f:3: node has an empty address"]),
        (
            "[[Services]]\nName='a'\nNodes = ['a:1,b:1']",
            &["f:3: node \"a:1,b:1\" has several addresses in one string"],
        ),
        (
            "[[Services]]\nName='a'\nNodes = ['a:1 b:1']",
            &["f:3: node \"a:1 b:1\" has several addresses in one string"],
        ),
        ("[[Services]]\nName='a'\nNodes = [{Name='', Address='a:1'}]", &["f:3: node has an empty name"]),
        (
            "[[Services]]\nName='a'\nNodes = ['n1',\n{Name='n1', Address='a:1'}, {Name='n2', Address='a:2'},\n{Name='n3', Address='a:2'},\n{Name='n3', Address='a:3'}]",
            &[
                "f:4: node \"n1\" of service \"a\" reuses a name or address from line 3",
                "f:6: node \"n3\" of service \"a\" reuses a name or address from line 5",
            ],
        ),
        (
            "[[Services]]\nName='a'\nNodes = [{Name='n1', Address='a:1'},\n'n1']",
            &["f:4: node \"n1\" of service \"a\" reuses a name or address from line 3"],
        ),
        ("a = = 1\n[[Services]]\nName = 3\n", &["f:1: ", "f:3: 'Name' must be a string, not a whole number"]),
        ("a = 1\na = 2\nb = [", &["f:1: unknown key 'a'", "f:2: duplicate key", "f:3: "]),
    ];
    for (content, expected) in table {
        let (_, problems, _) = read(content, Algorithm::Ring);
        assert!(!problems.is_empty(), "{content}");
        let fits = expected.iter().all(|start| problems.iter().any(|problem| problem.starts_with(start)));
        let no_others =
            problems.iter().all(|problem| expected.iter().any(|start| problem.starts_with(start)));
        assert!(fits && no_others, "{content}\n{problems:#?}");
    }
}

#[test]
fn invisible_characters_are_named() {
    let problems = |content: &[u8]| read(content, Algorithm::Ring).1.join(" ");
    assert!(problems("[[Services]]\nName\u{a0}= 'a'".as_bytes()).contains("no-break space"));
    assert!(problems("[[Services]]\nName = \u{201c}a\u{201d}".as_bytes()).contains("curly quote"));
    let address = "[[Services]]\nName='a'\nNodes = ['10.0.0.1\u{200b}:80',\n'a\u{ad}b:1', 'a\u{a0}:1']";
    let (_, found, _) = read(address, Algorithm::Ring);
    assert_eq!(
        found[0],
        r#"f:3: node "10.0.0.1\u{200b}:80" has a zero-width space, which is invisible: retype it"#
    );
    assert!(found[1].starts_with("f:4: ") && found[1].contains("soft hyphen"), "{found:?}");
    assert!(found.len() == 3 && found[2].contains("no-break space"), "{found:?}");
    let (spec, _, warnings) = read(address, Algorithm::Keyrouter02);
    assert!(spec.is_some() && warnings.len() == 3, "keyrouter 0.2 takes any text: {warnings:?}");
    let names =
        "[[Services]]\nName='a'\nNodes = [{Name='n\u{200b}1', Address='a:1'},\n{Name='n2 ', Address='a:2'}]";
    assert_eq!(
        good(names).1,
        [
            r#"f:3: node "n\u{200b}1" has a zero-width space, which is invisible: retype it"#,
            r#"f:4: node "n2 " begins or ends with white space"#
        ]
    );
    let utf16: Vec<u8> = "\u{feff}[[Services]]".encode_utf16().flat_map(u16::to_le_bytes).collect();
    assert_eq!(problems(&utf16), "f:1: this is UTF-16 text: save the file as UTF-8");
}

#[test]
fn weights_have_limits() {
    let with = |weight: &str, algorithm| {
        read(format!("[[Services]]\nName='a'\nNodes=[\n{{Address='x',Weight={weight}}}]"), algorithm)
    };
    for weight in ["-1", "0.0009", "65535.1", "inf", "nan", "1e300", "99999999999999999999", "0x10000"] {
        let (_, problems, _) = with(weight, Algorithm::Ring);
        let found = problems.iter().all(|problem| problem.starts_with("f:4: "));
        assert!(found && !problems.is_empty(), "{weight}: {problems:?}");
    }
    for (weight, number) in
        [("1", 1.0), ("0.001", 0.001), ("0", 0.0), ("65_535", 65535.0), ("0x10", 16.0), ("2.5e1", 25.0)]
    {
        let (spec, ..) = with(weight, Algorithm::Ring);
        assert_eq!(spec.unwrap().services[0].nodes, [("x".into(), number)], "{weight}");
    }
    assert_eq!(
        with("2", Algorithm::Keyrouter02).1,
        ["f:4: node \"x\" has weight 2, but keyrouter-0.2 does not support weights: remove the weight, \
             or choose ring or rendezvous"]
    );
    assert!(with("1.0", Algorithm::Keyrouter02).0.is_some());
}

#[test]
fn what_depends_on_the_algorithm_follows_the_one_in_force() {
    let service = "[[Services]]\nName='a'\nNodes=['']";
    for (content, default, fine) in [
        (service.to_owned(), Algorithm::Keyrouter02, true),
        (service.to_owned(), Algorithm::Rendezvous, false),
        (format!("Algorithm='keyrouter-0.2'\n{service}"), Algorithm::Ring, true),
        (format!("{service}\nAlgorithm='keyrouter-0.2'"), Algorithm::Ring, true),
        (format!("Algorithm='keyrouter-0.2'\n{service}\nAlgorithm='ring'"), Algorithm::Ring, false),
    ] {
        let (spec, problems, warnings) = read(&content, default);
        assert_eq!(spec.is_some(), fine, "{content} {problems:?}");
        assert_eq!(warnings.len(), usize::from(fine));
    }
    let (spec, _, warnings) = read("[[Services]]\nName='a'\nNodes=['a:1,b:1']", Algorithm::Keyrouter02);
    assert!(spec.is_some());
    assert_eq!(
        warnings,
        [r#"f:3: node "a:1,b:1" has several addresses in one string: write ["a:1", "b:1"]"#]
    );
    // An unknown algorithm causes no follow-on errors.
    assert_eq!(read(format!("Algorithm='x'\n{service}"), Algorithm::Ring).1.len(), 1);
}

#[test]
fn a_url_of_several_hosts_is_one_address() {
    assert!(good("[[Services]]\nName='a'\nNodes=['mongodb://a:1,b:1/x']").1.is_empty());
}

#[test]
fn duplicate_node_counts_once() {
    let (spec, warnings) = good(
        "[[Services]]\nName='a'\nNodes=['x', 'y',\n'x', 'x ', {Name='old', Address='z'},\n{Name='new', Address='z'}]",
    );
    let names: Vec<_> = spec.services[0].nodes.iter().map(|(name, _)| &**name).collect();
    assert_eq!(names, ["x", "y", "x ", "new"]);
    assert_eq!(
        warnings,
        [
            "f:4: node \"x\" of service \"a\" is already on line 3: using it once",
            "f:4: node \"x \" begins or ends with white space",
            "f:5: node \"z\" of service \"a\" is already on line 4: using it once, under its lowest name; \
             if each name is to own keys, write Shard in place of Name"
        ]
    );
}

#[test]
fn with_ketama_names_that_share_an_address_are_shards() {
    let pool = |word: &str| {
        good(format!(
            "[[Services]]\nName='a'\nAlgorithm='ketama'\nNodes=[{{{word}='p1', Address='x:1'}}, \
             {{Name='alone', Address='y:1'}}, {{{word}='p2', Address='x:1', Weight=2}}]"
        ))
    };
    assert_eq!(pool("Name"), pool("Shard"));

    let (spec, warnings) = good(
        "[[Services]]\nName='a'\nAlgorithm='ketama'\nNodes=['x:1', {Name='p', Address='x:1'}, 'y:1', 'y:1']",
    );
    let names: Vec<_> = spec.services[0].nodes.iter().map(|(name, _)| &**name).collect();
    assert_eq!(names, ["x:1", "p", "y:1"]);
    assert_eq!(warnings, ["f:4: node \"y:1\" of service \"a\" is already on line 4: using it once"]);
}

#[test]
fn order_of_names_for_one_address_changes_nothing() {
    let service = |nodes: [&str; 3]| good(format!("[[Services]]\nName='s'\nNodes=[{}]", nodes.join(","))).0;
    let [x, y, plain] = ["{Name='x', Address='z'}", "{Name='y', Address='z'}", "'z'"];
    let expected = service([x, x, x]);
    assert_eq!(expected.services[0].address("x"), "z");
    for nodes in [[x, y, plain], [y, x, plain], [plain, y, x]] {
        assert_eq!(service(nodes), expected, "{nodes:?}");
    }
}

#[test]
fn too_many_nodes_are_refused() {
    let content = |count: usize| {
        let mut text = "[[Services]]\nName='a'\nNodes=[".to_owned();
        (0..count).for_each(|index| write!(text, "'n{index}',").unwrap());
        text + "]"
    };
    assert!(read(content(15_739), Algorithm::Keyrouter02).0.is_some());
    assert_eq!(
        read(content(15_740), Algorithm::Keyrouter02).1,
        ["f:3: service \"a\" exceeds its algorithm's limit of 15739 nodes"]
    );
    assert!(read(content(65_535), Algorithm::Ring).0.is_some());
    assert_eq!(read(content(65_536), Algorithm::Ring).1.len(), 1);
}

#[test]
fn invalid_utf8_names_its_line() {
    assert_eq!(
        read(b"a\nb\nc\xff\xfe\nd", Algorithm::Ring).1,
        ["f:3: byte 0xff is not UTF-8: save the file as UTF-8"]
    );
    assert_eq!(read(b"a\n\0\0", Algorithm::Ring).1, ["f:2: unexpected NUL byte: the file is corrupt"]);
}

#[test]
fn first_of_many_problems_are_reported() {
    let mut text = String::new();
    (0..5000).for_each(|index| writeln!(text, "colour{index} = 1").unwrap());
    let (_, problems, _) = read(&text, Algorithm::Ring);
    assert_eq!(problems.len(), 101);
    assert_eq!(problems[0], "f:1: unknown key 'colour0'");
    assert_eq!(problems[100], "f:100: and at least 900 more from here on");
    let (_, problems, _) = read(text.lines().take(1000).collect::<Vec<_>>().join("\n"), Algorithm::Ring);
    assert_eq!(problems[100], "f:100: and 900 more from here on");
    let long = "x".repeat(100_000);
    let (_, problems, _) = read(format!("{long} = 1\nAlgorithm = '{long}'"), Algorithm::Ring);
    assert!(problems.iter().all(|problem| problem.len() < 300), "{problems:?}");
}

#[test]
fn a_large_file_with_errors_costs_little() {
    // Each line is an error.
    let text = "=\n".repeat(1 << 20);
    let (_, problems, _) = read(text, Algorithm::Ring);
    assert!(problems[0].starts_with("f:1: ") && problems.len() == 1);
    let (_, problems, _) = read("[".repeat(1 << 19), Algorithm::Ring);
    assert!(problems.len() <= 101);
}

proptest::proptest! {
    #[test]
    fn no_text_panics(text in "[\\[\\]{}a-cSNA=\",'.0-9\n\r #:-]{0,60}") {
        read(text, Algorithm::Ring);
    }

    #[test]
    fn no_bytes_panic(bytes in proptest::collection::vec(0u8.., 0..60)) {
        read(bytes, Algorithm::Keyrouter02);
    }

    #[test]
    fn corrupted_file_is_read_or_refused(
        at in 0..WHOLE.len(), length in 0usize..20, insert in "[\\[\\]{}=\"',\n\\PC]{0,3}",
    ) {
        let mut content = WHOLE.as_bytes().to_vec();
        let end = (at + length).min(content.len());
        content.splice(at..end, insert.bytes());
        let (spec, problems, _) = read(&content, Algorithm::Ring);
        for problem in problems {
            let line = problem.strip_prefix("f:").and_then(|rest| rest.split(':').next()?.parse().ok());
            let lines = content.split(|byte| *byte == b'\n').count();
            proptest::prop_assert!(line.is_some_and(|line: usize| (1..=lines).contains(&line)), "{}", problem);
        }
        if let Some(spec) = spec {
            // The parser has already rejected everything that `ring` could reject.
            for service in &spec.services {
                let algorithm = spec.algorithm_of(service, Algorithm::Ring);
                let nodes: Vec<_> = service.with_keys().collect();
                proptest::prop_assert!(common::ring::Rings::build(algorithm, &nodes).is_ok());
            }
        }
    }

    #[test]
    fn what_is_written_is_read(names in proptest::collection::hash_set("\\PC{0,12}", 0..8)) {
        let names: Vec<_> = names.into_iter().collect();
        let mut text = String::new();
        for name in &names {
            let mut quoted = Vec::new();
            super::super::json::escape_into(name, &mut quoted);
            let quoted = String::from_utf8(quoted).unwrap();
            writeln!(text, "[[Services]]\nName = {quoted}\nNodes = [\"a\", {{Address = \"n\", Weight = 3}}]").unwrap();
        }
        let (spec, _) = good(text);
        let read: Vec<_> = spec.services.iter().map(|service| service.name.to_string()).collect();
        proptest::prop_assert_eq!(read, names);
    }
}

#[test]
fn mistakes_with_zones_and_shards_are_reported_by_line() {
    for (first, second, is_error, message) in [
        ("{Shard='s',Address='a'}", "{Shard='s',Address='b'}", true, "reuses a name or address from line 3"),
        ("{Name='s',Address='a'}", "{Shard='s',Address='a'}", true, "reuses a name or address from line 3"),
        ("{Shard='s',Address='a'}", "{Shard='s',Address='a'}", false, "\"s\" of service \"x\" is already on"),
        ("'a'", "{Shard='s',Name='n',Address='b'}", true, "node has both Name and Shard"),
        ("'a'", "{Shard='',Address='b'}", true, "shard has an empty name"),
        ("'a'", "{Address='b',Zone=1}", true, "'Zone' must be a string"),
        ("{Address='a',Zone='z'}", "{Address='b',Zone=''}", true, "node has an empty zone"),
        ("{Address='a',Zone='z'}", "{Address='a',Zone='y'}", true, "has another Zone on line 3"),
        ("{Shard='s',Address='a',Zone='z'}", "{Shard='t',Address='a'}", true, "has another Zone on line 3"),
        ("{Address='a',Zone='z'}", "'b'", false, "node \"b\" has no Zone, but others do"),
        ("{Address='a',Zone='eu-1'}", "{Address='b',Zone='EU-1 '}", false, "looks like \"eu-1\" on line 3"),
    ] {
        let file = format!("[[Services]]\nName='x'\nNodes=[{first},\n{second}]\n");
        let (_, errors, warnings) = read(&file, Algorithm::Ring);
        assert_eq!(errors.len() + warnings.len(), 1, "{file}{errors:?} {warnings:?}");
        let found = if is_error { errors } else { warnings }.concat();
        assert!(found.starts_with("f:4: ") && found.contains(message), "{file}{found}");
    }
}
