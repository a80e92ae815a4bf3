//! A mistake in a template is reported, and ends nothing.

use testkit::http::get;

use crate::harness::{Folder, fails, file_becomes, send, spawn_serve};

fn config(store: &Folder, template: &str) -> String {
    let (path, template) = (store.dir().join("out"), store.dir().write("t.j2", template));
    let text = format!("[[render]]\npath = {path:?}\nservices = ['web']\ntemplate = {template:?}\n");
    store.dir().write("agent.toml", text).display().to_string()
}

#[tokio::test]
async fn the_agent_outlives_a_template_that_exhausts_the_stack_or_the_memory() {
    for mistake in [
        "{% set a = namespace(x=1) %}{% set a.x = a %}{{ a }}",
        "{% set text = 'x' * 100000 %}{{ text.join(range(100000)) }}",
    ] {
        let store = Folder::new();
        let template = format!(
            "{{% if services.web | length == 1 %}}{mistake}{{% endif %}}{{{{ services.web | length }}}}"
        );
        let (mut agent, api) = spawn_serve(&store.url(), &["--config", &config(&store, &template)]).await;
        let body = r#"{"address":"h","port":1,"ttl":"60s"}"#;

        send(api, "PUT", "/v1/services/web/a", body).await;
        agent.logs("t.j2: the template nests too deeply, or needs more than").await;
        assert!(get(api, "/readyz").await.text().contains("cannot render the template"));

        send(api, "PUT", "/v1/services/web/b", body).await;
        file_becomes(&store.dir().join("out"), "2").await;
    }
}

#[tokio::test]
async fn a_template_that_is_too_deep_to_compile_is_a_problem_of_the_configuration() {
    let store = Folder::new();
    let config = config(&store, &format!("{{{{ {}1 }}}}", "index+".repeat(150_000)));

    let said = fails(78, &store.url(), &["serve", "--check-config", "--config", &config]).await;

    assert!(said.contains("nests too deeply"), "{said}");
}
