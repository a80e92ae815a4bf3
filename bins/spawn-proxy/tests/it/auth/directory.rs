//! Logins against a real LDAP server.

use std::net::TcpListener;

use testkit::http::{ask, get};
use testkit::{Pki, SlapdServer, TempDir, eventually};

use super::{assert_unauthorized, bearer, configured, get_with, login, try_login};
use crate::harness::{ProxyProcess, SOON};

const PEOPLE: &str = "
dn: dc=example,dc=org
objectClass: dcObject
objectClass: organization
o: Example
dc: example

dn: ou=people,dc=example,dc=org
objectClass: organizationalUnit
ou: people

dn: ou=guests,ou=people,dc=example,dc=org
objectClass: organizationalUnit
ou: guests

dn: uid=kid,ou=guests,ou=people,dc=example,dc=org
objectClass: inetOrgPerson
uid: kid
cn: Kid
sn: Kid
userPassword: nursery

dn: uid=alice,ou=people,dc=example,dc=org
objectClass: inetOrgPerson
uid: alice
cn: Alice Liddell
givenName: Alice
sn: Liddell
mail: alice@example.org
userPassword: wonderland

dn: uid=bob,ou=people,dc=example,dc=org
objectClass: inetOrgPerson
uid: bob
cn: Bob
sn: Bob
userPassword: can we fix it?

dn: cn=twin one,ou=people,dc=example,dc=org
objectClass: inetOrgPerson
cn: twin one
uid: twin
sn: Twin
userPassword: same same

dn: cn=twin two,ou=people,dc=example,dc=org
objectClass: inetOrgPerson
cn: twin two
uid: twin
sn: Twin
userPassword: same same

dn: cn=reader,dc=example,dc=org
objectClass: organizationalRole
objectClass: simpleSecurityObject
cn: reader
userPassword: only reads

dn: cn=operators,dc=example,dc=org
objectClass: groupOfNames
cn: operators
description: alice
member: uid=alice,ou=people,dc=example,dc=org
";

/// Starts a directory that, as some do, treats a bind without a password as anonymous.
async fn slapd(lines: &str, pki: Option<&Pki>) -> SlapdServer {
    SlapdServer::start(PEOPLE, &format!("allow bind_anon_dn\n{lines}"), pki).await
}

/// Configuration lines that search for users as `cn=reader`.
fn searched(dir: &TempDir, base: &str) -> String {
    let password = dir.write("reader", "only reads\n");
    format!(
        "auth.ldap.base = \"{base}\"\nauth.ldap.search-dn = \"cn=reader,dc=example,dc=org\"\n\
         auth.ldap.search-password-file = {password:?}\nauth.ldap.group-filter = \"(description={{user}})\"\n"
    )
}

const MADE: &str = "auth.ldap.bind-dn = \"uid={user},ou=people,dc=example,dc=org\"\n";

async fn proxy(url: &str, dir: TempDir, lines: &str) -> ProxyProcess {
    let lines = format!("auth.type = \"ldap\"\nauth.attempts = 100\nauth.ldap.url = \"{url}\"\n{lines}\n");
    configured(&dir, &lines).spawn_in(dir).await
}

const PLAIN: &str = "auth.ldap.starttls = false\n";

/// Credentials that must be rejected, however the DN is determined.
const WRONG: &[(&str, &str)] = &[
    ("alice", "Wonderland"),
    ("bob", "wonderland"),
    ("nobody", "wonderland"),
    ("*", "wonderland"),
    ("alic*", "wonderland"),
    ("*)(uid=*", "wonderland"),
    ("alice)(|(uid=*", "wonderland"),
    ("alice,ou=people", "wonderland"),
    ("alice,ou=people,dc=example,dc=org", "wonderland"),
    ("kid,ou=guests", "nursery"),
    ("bob+uid=alice", "wonderland"),
    ("alice\0", "wonderland"),
    ("\\61lice", "wonderland"),
    ("", "wonderland"),
    ("alice", ""),
];

#[tokio::test]
async fn a_search_finds_who_may_log_in_and_nothing_else() {
    let directory = slapd("", None).await;
    let dir = TempDir::new();
    let lines = searched(&dir, SlapdServer::SUFFIX) + PLAIN;
    let proxy = proxy(&directory.url(), dir, &lines).await;
    let token = login(&proxy, ("alice", "wonderland")).await;
    assert_eq!(bearer(ask("PUT", "/nodes/h/1").body("{}"), &token).of(proxy.api).await.status, 201);
    let info = get(proxy.api, &format!("/login/{token}")).await.text();
    let known = r#"{"UID":"alice","Name":{"First":"Alice","Last":"Liddell"},"Email":"alice@example.org","Groups":["operators"]}"#;
    assert_eq!(info, format!(r#"{{"info":{known},"success":true}}"#));
    login(&proxy, ("bob", "can we fix it?")).await;
    for wrong in WRONG.iter().chain(&[("twin", "same same")]) {
        assert_unauthorized(&try_login(&proxy, *wrong).await, &format!("{wrong:?}"));
    }
    let auth = get(proxy.api, "/info").await.json()["auth"]["type"].clone();
    assert_eq!(auth, "ldap");
}

#[tokio::test]
async fn a_dn_made_of_the_name_lets_nobody_else_in() {
    let directory = slapd("", None).await;
    let proxy = proxy(&directory.url(), TempDir::new(), &format!("{MADE}{PLAIN}")).await;
    login(&proxy, ("alice", "wonderland")).await;
    for wrong in WRONG {
        assert_unauthorized(&try_login(&proxy, *wrong).await, &format!("{wrong:?}"));
    }
}

#[tokio::test]
async fn an_unreachable_directory_is_503_and_ends_no_login() {
    let mut directory = slapd("", None).await;
    let lines = format!("{MADE}{PLAIN}auth.timeout = \"5s\"");
    let mut proxy = proxy(&directory.url(), TempDir::new(), &lines).await;
    let token = login(&proxy, ("alice", "wonderland")).await;
    // The directory hangs for the first login and is dead for the second.
    directory.process().sigstop();
    let status = format!("/proc/{}/status", directory.process().pid());
    eventually("slapd to be stopped", SOON, async || {
        std::fs::read_to_string(&status).is_ok_and(|text| text.contains("State:\tT")).then_some(())
    })
    .await;
    for _ in 0..2 {
        let refused = try_login(&proxy, ("alice", "wonderland")).await;
        assert_eq!(refused.status, 503, "{}", refused.text());
        assert!(refused.header("retry-after").is_some() && refused.json()["success"] == false);
        assert!(
            !refused.text().contains("127.0.0.1"),
            "where the directory is concerns nobody: {}",
            refused.text()
        );
        directory.process().kill9();
    }
    proxy.process.logs("did not respond within 5s").await;
    assert_eq!(get_with(&proxy, "/nodes", &token).await.status, 200);
    directory.restart().await;
    login(&proxy, ("alice", "wonderland")).await;
}

#[tokio::test]
async fn a_referral_is_not_followed() {
    let elsewhere = TcpListener::bind("127.0.0.1:0").unwrap();
    elsewhere.set_nonblocking(true).unwrap();
    let referral = format!("referral ldap://{}", elsewhere.local_addr().unwrap());
    let directory = slapd(&referral, None).await;
    let dir = TempDir::new();
    let lines = searched(&dir, "dc=elsewhere") + PLAIN;
    let mut proxy = proxy(&directory.url(), dir, &lines).await;
    assert_eq!(try_login(&proxy, ("alice", "wonderland")).await.status, 503);
    proxy.process.logs("the search failed with result code 10").await;
    assert!(elsewhere.accept().is_err(), "the password went elsewhere");
}

#[tokio::test]
async fn passwords_go_over_tls_to_a_directory_that_is_trusted() {
    let dir = TempDir::new();
    let (pki, other) = (Pki::new(&dir), TempDir::new());
    let strangers = Pki::new(&other);
    let directory = slapd("", Some(&pki)).await;
    let ca = |pki: &Pki| format!("{MADE}auth.ldap.ca = {:?}\n", pki.authority);
    let trusting = proxy(&directory.url(), TempDir::new(), &ca(&pki)).await;
    login(&trusting, ("alice", "wonderland")).await;
    assert_unauthorized(&try_login(&trusting, ("alice", "wrong")).await, "wrong");
    let mut careful = proxy(&directory.url(), TempDir::new(), &ca(&strangers)).await;
    assert_eq!(try_login(&careful, ("alice", "wonderland")).await.status, 503);
    careful.process.logs("invalid peer certificate").await;
    // A directory without a certificate fails StartTLS, and the proxy does not fall back to plaintext.
    let open = slapd("", None).await;
    let refused = proxy(&open.url(), TempDir::new(), &ca(&pki)).await;
    assert_eq!(try_login(&refused, ("alice", "wonderland")).await.status, 503);
}
