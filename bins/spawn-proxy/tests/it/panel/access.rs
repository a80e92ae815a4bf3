//! Authentication in the panel: the API token and user logins.

use testkit::{Pki, RecorderNode, TempDir};

use super::{Panel, maintenance_of};
use crate::auth::{ALICE, with_users};
use crate::harness::Flags;

const TOKEN: &str = "0123456789abcdef0123456789abcdef";

#[tokio::test]
async fn the_token_is_requested_once_and_kept_in_the_page_alone() {
    let nodes = RecorderNode::start_many(1);
    let dir = TempDir::new();
    let file = dir.write("token", TOKEN);
    let flags = Flags::new().nodes(&nodes).and(&["--api-token-file", &file.to_string_lossy()]);
    let proxy = flags.start_in(dir).await;
    let panel = Panel::of(&proxy).await;
    let node = nodes[0].addr();
    panel.node_shows(node, "badge", "primary").await;
    let switch = maintenance_of(node);
    // Cancelling the prompt changes nothing and shows an error.
    panel.browser.click(&switch).await;
    panel.browser.sees("#login-title", "A token is needed").await;
    panel.browser.press("Escape").await;
    panel.browser.sees("#toasts", "Not authorized").await;
    panel.browser.click(&switch).await;
    panel.browser.type_into("#login [name=token]", "wrong").await;
    panel.browser.press("Enter").await;
    panel.browser.sees("#login", "The token was refused").await;
    panel.browser.type_into("#login [name=token]", TOKEN).await;
    panel.browser.press("Enter").await;
    panel.node_shows(node, "badge", "maintenance").await;
    // The panel does not ask for the token again.
    panel.browser.click(&switch).await;
    panel.node_shows(node, "badge", "primary").await;
    panel.browser.sees_no("#login").await;
    let kept = "return JSON.stringify([localStorage, sessionStorage, document.cookie, location.href, document.querySelector('#login [name=token]').value])";
    let kept = panel.browser.run(kept).await;
    assert!(!kept.as_str().unwrap_or_default().contains(TOKEN), "{kept}");
    panel.browser.click("#session").await;
    panel.browser.click(&switch).await;
    panel.browser.sees("#login-title", "A token is needed").await;
    // A user who was logged in can still cancel.
    panel.browser.press("Escape").await;
    panel.browser.sees_no("#login").await;
    panel.node_shows(node, "badge", "primary").await;
    panel.assert_clean(&[401]).await;
}

#[tokio::test]
async fn people_log_in_see_and_change_and_log_out() {
    let nodes = RecorderNode::start_many(1);
    let dir = TempDir::new();
    let proxy = with_users(&dir, "").nodes(&nodes).start_in(dir).await;
    let panel = Panel::opened(format!("http://{}/", proxy.api)).await;
    let node = nodes[0].addr();
    panel.browser.sees("#login-title", "Log in").await;
    panel.browser.sees("#notices", "You are not logged in").await;
    panel.browser.sees_no("main .tiles").await;
    assert_eq!(panel.node_part(node, "badge").await, None, "nothing is shown before");
    let (name, password) = ALICE;
    panel.browser.type_into("#login [name=username]", name).await;
    panel.browser.type_into("#login [name=password]", "wrong").await;
    panel.browser.press("Enter").await;
    panel.browser.sees("#login .error", "Name or password is wrong").await;
    panel.browser.type_into("#login [name=password]", password).await;
    panel.browser.press("Enter").await;
    panel.is_live().await;
    panel.browser.sees("#user", name).await;
    panel.browser.click(&maintenance_of(node)).await;
    panel.node_shows(node, "badge", "maintenance").await;
    // Scripts cannot read the session token, and the login survives a page reload.
    let kept = "return JSON.stringify([localStorage, sessionStorage, document.cookie, location.href])";
    let kept = panel.browser.run(kept).await;
    assert!(kept.as_str().is_some_and(|kept| kept.starts_with("[{},{},\"\",")), "{kept}");
    panel.browser.open(&format!("http://{}/", proxy.api)).await;
    panel.is_live().await;
    panel.node_shows(node, "badge", "maintenance").await;
    panel.browser.click("#session").await;
    panel.browser.sees("#login-title", "Log in").await;
    assert_eq!(panel.node_part(node, "badge").await, None, "nothing is shown after");
    panel.assert_clean(&[401]).await;
}

#[tokio::test]
async fn all_of_it_works_within_tls() {
    let nodes = RecorderNode::start_many(1);
    let dir = TempDir::new();
    let pki = Pki::new(&dir);
    let proxy = with_users(&dir, "").nodes(&nodes).tls(&pki).start_in(dir).await;
    let panel = Panel::opened(format!("https://localhost:{}/", proxy.api.port())).await;
    panel.browser.sees("#login-title", "Log in").await;
    let (name, password) = ALICE;
    panel.browser.type_into("#login [name=username]", name).await;
    panel.browser.type_into("#login [name=password]", password).await;
    panel.browser.press("Enter").await;
    panel.is_live().await;
    let node = nodes[0].addr();
    panel.browser.click(&maintenance_of(node)).await;
    panel.node_shows(node, "badge", "maintenance").await;
    panel.browser.click("#session").await;
    panel.browser.sees("#login-title", "Log in").await;
    panel.assert_clean(&[401]).await;
}
