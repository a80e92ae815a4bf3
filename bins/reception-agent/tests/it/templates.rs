//! Feeds the guide's templates to the programs that they are for, with attributes that attempt injection.

use std::fs::Permissions;
use std::os::unix::fs::PermissionsExt;
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::{Command, Output};

use reception::{Attributes, Service};
use reception_agent::render::template::Template;
use testkit::{Program, Raw, Rng, TempDir, eventually, free_port};

use crate::harness::SOON;

/// The page's fenced code blocks in this language.
fn blocks(language: &str) -> Vec<String> {
    let page = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../docs/guide/reception-agent-templates.md");
    let text = std::fs::read_to_string(page).unwrap();
    let open = format!("```{language}\n");
    text.split(&open).skip(1).map(|block| block.split("```").next().unwrap().to_owned()).collect()
}

fn template(mark: &str) -> String {
    blocks("jinja").into_iter().find(|block| block.contains(mark)).unwrap()
}

/// Two ordinary instances and a malicious one.
fn services(name: &str) -> Vec<Service> {
    let evil = "1;\n    server 192.0.2.9:80;\n server x 192.0.2.9:80 \"'$(touch evil)`\\";
    let attributes = [
        Attributes::new(),
        [("weight".to_owned(), "5".to_owned()), ("backup".to_owned(), String::new())].into(),
        ["weight", "zone"].map(|key| (key.to_owned(), evil.to_owned())).into(),
    ];
    let address = ["10.0.0.1", "2001:db8::1", "10.0.0.3"];
    let ids = ["a", "b", "c d'\""];
    let instances = attributes.into_iter().zip(address).zip(ids);
    instances
        .map(|((attributes, address), id)| {
            let service = Service::new(name, address, 8080).unwrap().with_id(id).unwrap();
            service.with_attributes(attributes).unwrap()
        })
        .collect()
}

/// Adds a drained instance, one without a port, and one at the first one's address, as after a kill and
/// restart. The `word` filter maps the last id and the third to the same name.
fn services_with_odd_ones(name: &str) -> Vec<Service> {
    let one = |id: &str, address: &str, port, weight: &str| {
        let service = Service::new(name, address, port).unwrap().with_id(id).unwrap();
        service.with_attributes([("weight".to_owned(), weight.to_owned())].into()).unwrap()
    };
    let odd =
        [one("d", "10.0.0.4", 1, "0"), one("e", "10.0.0.5", 0, "1"), one("c_d__", "10.0.0.1", 8080, "1")];
    services(name).into_iter().chain(odd).collect()
}

/// Renders a file, and returns its path and content.
fn render(dir: &TempDir, source: &str, name: &str, services: Vec<Service>) -> (String, String) {
    let template = Template::read(&dir.write("source.j2", source)).unwrap();
    let text = template.render(&[(name.to_owned(), services.into())].into()).unwrap();
    (dir.write("file", &text).display().to_string(), text)
}

fn succeeds(command: &mut Command) -> Output {
    let output = command.output().unwrap();
    assert!(output.status.success(), "{command:?}: {output:?}");
    output
}

#[test]
fn nginx_takes_its_file() {
    let dir = TempDir::new();
    std::fs::set_permissions(dir.join(""), Permissions::from_mode(0o755)).unwrap();
    let check = dir.write("check", &blocks("bash")[0]);
    let check = |path: &str| {
        let mut command = Command::new("sh");
        command.arg(&check).arg(path).env("PATH", path_of_root());
        if rustix::process::geteuid().is_root() {
            command.uid(NOBODY).gid(NOBODY);
        }
        command
    };
    // All of them, none, and a backup alone, which nginx does not count as a server.
    let backup = vec![services("web").remove(1)];
    for (instances, count) in [(services_with_odd_ones("web"), 5), (Vec::new(), 0), (backup, 1)] {
        let (path, text) = render(&dir, &template("upstream web"), "web", instances);
        assert_eq!(text.matches("server ").count(), count + 1, "{text}");
        assert_eq!(text.contains("    server 10.0.0.4:1 down;\n"), count == 5, "{text}");
        succeeds(&mut check(&path));
    }
    let (path, _) = render(&dir, "upstream web { }", "web", Vec::new());
    let refused = check(&path).output().unwrap();
    assert!(!refused.status.success(), "the check finds what is wrong: {refused:?}");
}

/// The uid of an unprivileged agent.
const NOBODY: u32 = 65534;

/// Debian installs servers in directories that are only on root's `PATH`.
fn path_of_root() -> String {
    format!("{}:/usr/sbin:/sbin", std::env::var("PATH").unwrap_or_default())
}

#[test]
fn haproxy_takes_its_file() {
    let dir = TempDir::new();
    let (path, text) = render(&dir, &template("backend web"), "web", services_with_odd_ones("web"));
    assert_eq!(text.matches("    server ").count(), 4, "{text}");
    for server in [
        "_2001:db8::1_:8080 [2001:db8::1]:8080 check init-addr libc,none weight 5 backup",
        "10.0.0.4:1 10.0.0.4:1 check init-addr libc,none weight 0",
    ] {
        assert!(text.contains(&format!("    server {server}\n")), "{text}");
    }
    succeeds(Command::new("haproxy").args(["-c", "-q", "-f", &path]).env("PATH", path_of_root()));
    // The filter keeps a malicious attribute inside its quotes.
    let quoted = "frontend f\n    mode http\n    bind 127.0.0.1:8080\n    http-request set-header x {{ services.web[2].attributes.zone | haproxy }}\n";
    let (path, text) = render(&dir, quoted, "web", services("web"));
    assert_eq!(text.lines().count(), 4, "{text}");
    succeeds(Command::new("haproxy").args(["-c", "-q", "-f", &path]).env("PATH", path_of_root()));
}

#[test]
fn prometheus_finds_its_targets() {
    let dir = TempDir::new();
    let (_, text) = render(&dir, &template("\"targets\""), "web", services("web"));
    let path = dir.write("web.json", &text).display().to_string();
    let config = format!("scrape_configs: [{{job_name: web, file_sd_configs: [{{files: ['{path}']}}]}}]\n");
    let config = dir.write("prometheus.yml", config);
    let check = || Command::new("promtool").args(["check", "config"]).arg(&config).output().unwrap();
    assert!(check().status.success(), "{:?}", check());
    dir.write("web.json", text.replace("targets", "target"));
    assert!(!check().status.success(), "it reads the file: {:?}", check());
    let groups: serde_json::Value = serde_json::from_str(&text).unwrap();
    let targets: Vec<_> = groups.as_array().unwrap().iter().map(|group| &group["targets"][0]).collect();
    assert_eq!(targets, ["10.0.0.1:8080", "[2001:db8::1]:8080", "10.0.0.3:8080"]);
    let labels =
        groups.as_array().unwrap().iter().flat_map(|group| group["labels"].as_object().unwrap().values());
    assert!(labels.into_iter().all(serde_json::Value::is_string), "{text}");
    let (_, text) = render(&dir, &template("\"targets\""), "web", Vec::new());
    assert_eq!(serde_json::from_str::<serde_json::Value>(&text).unwrap(), serde_json::json!([]));
}

#[test]
fn a_shell_takes_its_variables() {
    let dir = TempDir::new();
    let source = format!("{}ZONE={{{{ services.db[2].attributes.zone | shell }}}}\n", template("DB_HOST"));
    let (path, _) = render(&dir, &source, "db", services("db"));
    let script = format!(". {path}; printf '%s|' \"$DB_HOST\" \"$DB_PORT\" \"$DB_ALL\" \"$ZONE\"");
    let output = succeeds(Command::new("sh").args(["-c", &script]).current_dir(dir.join("")));
    let said = String::from_utf8(output.stdout).unwrap();
    assert!(said.starts_with("10.0.0.1|8080|10.0.0.1:8080,[2001:db8::1]:8080,10.0.0.3:8080|1;"), "{said}");
    assert!(said.contains("\"'$(touch evil)`\\|") && !dir.join("evil").exists(), "{said}");
}

const NGINX: &str = "\
daemon off; master_process off; pid nginx.pid; error_log stderr; events {}
http {
    access_log off; client_body_temp_path b; proxy_temp_path p; fastcgi_temp_path f; uwsgi_temp_path u; scgi_temp_path s;
    server {
        listen 127.0.0.1:PORT;
{% for i in services.t %}
        location = /{{ i.id }} { default_type text/plain; return 200 {{ ('=' ~ i.attributes.text) | nginx }}; }
{% endfor %}
    }
}
";
const HAPROXY: &str = "\
defaults
    mode http
    timeout connect 5s
    timeout client 5s
    timeout server 5s
frontend f
    bind 127.0.0.1:PORT
{% for i in services.t %}
    http-request return status 200 content-type text/plain string {{ ('=' ~ i.attributes.text) | haproxy }} if { path /{{ i.id }} }
{% endfor %}
";

#[tokio::test]
async fn any_text_is_what_its_reader_sees() {
    let mut rng = Rng::from_env();
    let texts: Vec<String> = (0..80).map(|_| rng.text()).collect();
    let instances = || -> Vec<Service> {
        let instance = |(number, text): (usize, &String)| {
            let service = Service::new("t", "10.0.0.1", 1).unwrap().with_id(&format!("n{number}")).unwrap();
            service.with_attributes([("text".to_owned(), text.clone())].into()).unwrap()
        };
        texts.iter().enumerate().map(instance).collect()
    };
    let without = |left_out: &str| -> Vec<String> {
        let keep = |c: &char| !c.is_control() && !left_out.contains(*c);
        texts.iter().map(|text| text.chars().filter(keep).collect()).collect()
    };

    for (program, source, left_out) in [("nginx", NGINX, "$"), ("haproxy", HAPROXY, "")] {
        let (dir, port) = (TempDir::new(), free_port());
        let (path, _) = render(&dir, &source.replace("PORT", &port.to_string()), "t", instances());
        let folder = dir.display().to_string();
        let flags =
            if program == "nginx" { vec!["-p", &folder, "-c", &path] } else { vec!["-db", "-f", &path] };
        let _server = Program::new(program).args(flags).env("PATH", path_of_root()).start();
        let addr = ([127, 0, 0, 1], port).into();
        eventually(format!("{program} to listen"), SOON, async || Raw::try_connect(addr).await.ok()).await;
        for (number, text) in without(left_out).iter().enumerate() {
            let answer = testkit::http::get(addr, &format!("/n{number}")).await;
            assert_eq!(
                (answer.status, answer.text()),
                (200, format!("={text}")),
                "{program}: {:?}",
                texts[number]
            );
        }
    }

    let dir = TempDir::new();
    let source = "{% for i in services.t %}\n{{ i.id }}={{ i.attributes.text | shell }}\n{% endfor %}\n";
    let (path, _) = render(&dir, source, "t", instances());
    let print: String = (0..texts.len()).map(|number| format!(" \"$n{number}\"")).collect();
    let output = succeeds(Command::new("sh").args(["-c", &format!(". {path}; printf '%s\\n'{print}")]));
    assert!(String::from_utf8(output.stdout).unwrap().split_terminator('\n').eq(without("")));

    let (_, text) = render(&dir, &source.replace("shell", "toml"), "t", instances());
    let table: toml::Table = text.parse().unwrap();
    for (number, text) in texts.iter().enumerate() {
        assert_eq!(table[&format!("n{number}")].as_str(), Some(&**text));
    }
}
