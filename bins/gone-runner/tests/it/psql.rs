//! What `psql` connects with, `--lock` connects with: to the same server and database, as the same user, and
//! with the same protection.

use std::os::unix::fs::PermissionsExt;
use std::process::{Command, Output};

use testkit::{PostgresServer, TempDir, eventually};

use crate::harness::SOON;

const PASSWORD: &str = "pass 4711";

/// `VARIABLES | ADDRESS | SERVER DATABASE USER TLS`, where `-` means that both must fail. Server A has a certificate
/// from a CA for its name and address, B a self-signed one with only a common name. R is A's standby, and nothing
/// listens at X. `secure` may log in only with TLS, `plain` only without.
const ADDRESSES: &str = "
| postgres://app:pass%204711@localhost:$A/shop | A shop app t
| postgresql://app:pass%204711@127.0.0.1:$A | A app app t
| postgres://localhost:$A/shop?user=app&password=pass%204711&connect_timeout=10 | A shop app t
| postgres://other@nowhere.invalid/app?host=localhost&port=$A&user=app&dbname=shop&passfile=passwords | A shop app t
| host=localhost port=$A dbname = 'shop' user=app password='pass 4711' | A shop app t
| host=db.invalid hostaddr=127.0.0.1 port=$A user=app password=pass\\ 4711 | A app app t
| postgres://app@localhost:$A/shop | -
| postgres://app:pass%204712@localhost:$A/shop | -
PGPASSWORD | postgres://app@localhost:$A/shop | A shop app t
PGPASSFILE=passwords | postgres://app@localhost:$A/shop | A shop app t
HOME=with-passwords | postgres://app@localhost:$A/shop | A shop app t
PGPASSFILE=open-passwords | postgres://app@localhost:$A/shop | -
PGPASSWORD PGHOST=localhost PGPORT=$B PGUSER=app PGDATABASE=shop | postgres:// | B shop app t
PGPASSWORD PGHOST=localhost PGPORT=$B PGUSER=app PGDATABASE=app | dbname=shop port=$A | A shop app t
PGSERVICEFILE=services PGPORT=$A | service=jobs | B shop app f
PGSERVICEFILE=services PGSERVICE=jobs | postgres:///app | B app app f
PGPASSWORD | postgres://app@:$A/shop?host=$SOCKETS&sslmode=require | A shop app f
PGPASSWORD | postgres://app@$ENCODED:$A/shop | A shop app f
PGPASSWORD | host=$SOCKETS port=$A user=app | A app app f
PGPASSWORD | postgres://app@localhost:$A/shop?sslmode=disable | A shop app f
PGPASSWORD | postgres://app@localhost:$A/shop?sslmode=allow | A shop app f
PGPASSWORD | postgres://secure@localhost:$A/shop?sslmode=allow | A shop secure t
PGPASSWORD | postgres://plain@localhost:$A/shop?sslmode=prefer | A shop plain f
PGPASSWORD | postgres://plain@localhost:$A/shop?sslmode=require | -
PGPASSWORD PGSSLMODE=require | postgres://plain@localhost:$A/shop | -
PGPASSWORD PGSSLMODE=disable | postgres://app@localhost:$A/shop | A shop app f
PGPASSWORD | postgres://app@localhost:$B/shop?sslmode=require&channel_binding=require | B shop app t
PGPASSWORD | postgres://app@localhost:$A/shop?sslmode=disable&channel_binding=require | -
PGPASSWORD | postgres://app@localhost:$A/shop?sslmode=require&sslrootcert=b.pem | -
PGPASSWORD | postgres://app@localhost:$A/shop?sslmode=verify-full&sslrootcert=a.pem | A shop app t
PGPASSWORD | postgres://app@localhost:$A/shop?sslmode=verify-full | -
PGPASSWORD PGSSLROOTCERT=a.pem | postgres://app@localhost:$A/shop?sslmode=verify-full | A shop app t
PGPASSWORD | postgres://app@localhost:$B/shop?sslmode=verify-full&sslrootcert=b.pem | B shop app t
PGPASSWORD | postgres://app@127.0.0.1:$B/shop?sslmode=verify-full&sslrootcert=b.pem | -
PGPASSWORD | postgres://app@127.0.0.1:$B/shop?sslmode=verify-ca&sslrootcert=b.pem | B shop app t
PGPASSWORD | postgres://app@localhost:$B/shop?sslmode=verify-ca&sslrootcert=a.pem | -
PGPASSWORD | postgres://app@localhost:$X,localhost:$R,localhost:$A/shop?target_session_attrs=read-write | A shop app t
PGPASSWORD | host=localhost,localhost port=$R,$A user=app target_session_attrs=primary | A app app t
PGPASSWORD | postgres://app@localhost:$A/shop?colour=red | -
PGPASSWORD | postgres://app@localhost:$A/shop&password=pass%204711 | -
| host=localhost port=$A user=app;password=pass%204711 | -
| host=localhost port=$A user=app dbname=postgres://app:pass%204711@localhost/shop | -
";

async fn server() -> PostgresServer {
    let server = PostgresServer::start().await;
    for user in ["app", "secure", "plain"] {
        server.sql(&format!("CREATE USER {user} SUPERUSER PASSWORD '{PASSWORD}'"));
    }
    server.sql("CREATE DATABASE app");
    server.sql("CREATE DATABASE shop");
    server
}

/// Gives the server a certificate as PostgreSQL's manual makes it, and returns that.
async fn sign_own_certificate(server: &PostgresServer) -> Vec<u8> {
    let [certificate, key] = ["certificate.pem", "key.pem"].map(|name| server.folder().join(name));
    let request = ["req", "-new", "-x509", "-nodes", "-text", "-subj", "/CN=localhost", "-out"];
    let made = Command::new("openssl").args(request).arg(&certificate).arg("-keyout").arg(key).output();
    assert!(made.unwrap().status.success());
    let loaded = || server.sql("SELECT pg_conf_load_time()");
    let before = loaded();
    server.sql("SELECT pg_reload_conf()");
    eventually("the new certificate", SOON, async || (loaded() != before).then_some(())).await;
    std::fs::read(certificate).unwrap()
}

#[tokio::test]
async fn the_same_addresses_lead_to_the_same_place() {
    let (a, b, dir) = (server().await, server().await, TempDir::new());
    let standby = a.lagging_replica().await;
    let [port_a, port_b, port_r] = [&a, &b, &standby].map(|server| server.addr().port().to_string());
    dir.write("a.pem", std::fs::read(a.authority()).unwrap());
    dir.write("b.pem", sign_own_certificate(&b).await);
    std::fs::create_dir(dir.join("with-passwords")).unwrap();
    for (name, mode) in [("passwords", 0o600), ("with-passwords/.pgpass", 0o600), ("open-passwords", 0o644)] {
        let path = dir.write(name, format!("*:*:app:*:wrong\nlocalhost:{port_a}:shop:app:{PASSWORD}\n"));
        std::fs::set_permissions(path, PermissionsExt::from_mode(mode)).unwrap();
    }
    let service =
        format!("host=localhost\nport={port_b}\ndbname=shop\nuser=app\npassword={PASSWORD}\nsslmode=disable");
    dir.write("services", format!("[other]\nport=1\n[jobs]\n{service}\n"));
    // Each program runs this while it is connected, so the servers themselves say where it arrived.
    let look = |(name, port): (&str, &String)| {
        format!(
            "env -i PATH=\"$PATH\" psql -XAtF ' ' -h 127.0.0.1 -p {port} -U postgres -c \"SELECT DISTINCT '{name}', \
             datname, usename, ssl FROM pg_stat_activity JOIN pg_stat_ssl USING (pid) \
             WHERE application_name = '$PGAPPNAME'\"\n"
        )
    };
    dir.write("look", [("A", &port_a), ("B", &port_b), ("R", &port_r)].map(look).concat());
    let sockets = a.folder().display().to_string();
    let addresses = (ADDRESSES.replace("$A", &port_a).replace("$B", &port_b).replace("$R", &port_r))
        .replace("$X", &testkit::free_port().to_string())
        .replace("$SOCKETS", &sockets)
        .replace("$ENCODED", &sockets.replace('/', "%2F"));

    for (number, line) in addresses.trim().lines().enumerate() {
        let [variables, address, expected] = line.split('|').map(str::trim).collect::<Vec<_>>()[..] else {
            panic!("{line}")
        };
        let run = |program: &str, args: &[&str]| -> Output {
            let mut command = Command::new(program);
            command.args(args).current_dir(dir.join("")).env_clear().env("HOME", dir.join(""));
            command.env("PATH", std::env::var_os("PATH").unwrap());
            command.env("GONE_RUNNER_LOCK", address).env("PGAPPNAME", format!("{number} {}", args[0]));
            let variables =
                variables.split_whitespace().map(|pair| pair.split_once('=').unwrap_or((pair, PASSWORD)));
            command.envs(variables).output().unwrap()
        };
        let theirs = run("psql", &["-Xw", address, "-c", "\\! sh look"]);
        let timeout = if expected == "-" { "1s" } else { "30s" };
        let once = ["once", "--id", "job", "--fresh", "--at-least", "0s", "--timeout", timeout];
        let ours = run(env!("CARGO_BIN_EXE_gone-runner"), &[&once[..], &["--", "sh", "look"]].concat());
        for output in [&theirs, &ours] {
            let arrived = if output.status.success() { &output.stdout[..] } else { b"-" };
            assert_eq!(String::from_utf8_lossy(arrived).trim(), expected, "{line}\n{output:?}");
        }
        let said = String::from_utf8_lossy(&ours.stderr);
        assert!(!said.contains("%20471") && !said.contains(" 471"), "{line}: {said}");
        if address.contains("require&channel_binding") {
            assert!(said.contains("WARN") && said.contains("certificate"), "{line}: {said}");
        }
    }
}

#[tokio::test]
async fn the_environment_moves_no_lease_that_version_0_2_could_reach() {
    let server = server().await;
    let lock = format!("postgres://app:pass%204711@{}", server.addr());
    let output = Command::new(env!("CARGO_BIN_EXE_gone-runner"))
        .args(["once", "--id", "job", "--fresh", "--at-least", "0s", "--"])
        .env("GONE_RUNNER_LOCK", &lock)
        .args(["psql", "-XAt", &format!("{lock}/app"), "-c", "SELECT id FROM public.gone_leases"])
        .envs([("PGDATABASE", "shop"), ("PGOPTIONS", "-c search_path=elsewhere")])
        .output()
        .unwrap();
    assert_eq!(String::from_utf8_lossy(&output.stdout), "job\n", "{output:?}");
    assert!(String::from_utf8_lossy(&output.stderr).contains("PGDATABASE is ignored"), "{output:?}");
}
