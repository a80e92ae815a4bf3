//! An id that a client was told names its resource at every node that may serve.

use std::io::Write;

use flate2::Compression;
use flate2::write::GzEncoder;
use serde_json::json;

use super::{start, start_with_short_timeout};
use crate::copies::service::{Data, Reply, Request, token};
use crate::copies::three;

/// The proxy can read the body of neither.
const UNREADABLE: [&str; 2] = ["/batches/large", "/batches/compressed"];

fn batches(generates_ids: bool) -> impl FnMut(&mut Data, &Request) -> Option<Reply> {
    move |_, request| {
        let id = if generates_ids { token() } else { "the-same-on-every-node".to_owned() };

        match request.path.strip_prefix("/batches/")? {
            "large" => Some(Reply::new(200, json!({"id": id, "report": " ".repeat(2 << 20)}).to_string())),
            _ => {
                Some(Reply::new(200, gzip(&json!({"id": id}).to_string())).header("Content-Encoding", "gzip"))
            }
        }
    }
}

fn gzip(text: &str) -> Vec<u8> {
    let mut encoder = GzEncoder::new(Vec::new(), Compression::default());
    encoder.write_all(text.as_bytes()).unwrap();
    encoder.finish().unwrap()
}

#[tokio::test]
async fn generated_ids_name_their_resources_before_and_after_each_failover() {
    let copies = three(true);
    let proxy = start(&copies).await;
    let mut items = Vec::new();

    for primary in copies.chunks(1) {
        for _ in 0..5 {
            let body = format!("item {}", items.len());
            items.push((proxy.create(&body).await, body));
        }
        for (item, body) in &items {
            assert_eq!(&proxy.read_when_served(item).await, body);
        }
        proxy.lose(primary).await;
    }
}

#[tokio::test]
async fn a_node_whose_ids_could_not_be_read_does_not_become_the_primary() {
    for target in UNREADABLE {
        let copies = three(false);
        copies.iter().for_each(|copy| copy.route(batches(true)));
        let proxy = start_with_short_timeout(&copies).await;

        assert_eq!(proxy.post(target, "").await.status, 200);
        for copy in &copies[1..] {
            assert_eq!(proxy.out_of_sync(copy.addr).await["reason"], "unlearnt", "{target}");
        }

        proxy.lose(&copies[..1]).await;
        assert_eq!(proxy.get("/items").await.status, 503, "{target}");
    }
}

#[tokio::test]
async fn an_unreadable_response_with_equal_bytes_costs_no_node() {
    let copies = three(false);
    copies.iter().for_each(|copy| copy.route(batches(false)));
    let proxy = start(&copies).await;

    for target in UNREADABLE {
        assert_eq!(proxy.post(target, "").await.status, 200);
        proxy.all_serve().await;
    }
}
