//! The other side: equal nodes are never taken out. `MUSTER_WRITES` sets the number of writes.

use std::cell::Cell;

use futures_util::future::join_all;
use testkit::free_port;
use testkit::http::ask;

use super::{in_front_of, post, three};

#[tokio::test]
async fn times_in_answers_absences_and_planned_restarts_take_no_node_out() {
    const ROUNDS: usize = 6;
    let writes = std::env::var("MUSTER_WRITES").map_or(3000, |text| text.parse::<usize>().unwrap());
    for mode in ["broadcast", "primary"] {
        let copies = three(mode == "primary");
        let mut proxy = in_front_of(&copies)
            .and(&["--mode", mode, "--round-robin", "--port", &free_port().to_string()])
            .spawn()
            .await;
        let sent = Cell::new(0);
        for round in 1..=ROUNDS {
            let away = &copies[round % 3];
            if round % 2 == 0 {
                away.kill().await;
                proxy.healthy(away.addr, false).await;
            } else {
                proxy.change(away.addr, r#"{"maintenance":true}"#).await;
            }
            let client = async || {
                while sent.replace(sent.get() + 1) < writes * round / ROUNDS {
                    let path = proxy.create("1").await;
                    assert_eq!(post("/counter", "").of(proxy.addr).await.status, 200);
                    assert_eq!(proxy.get(&path).await.status, 200);
                    // Every node refuses these alike.
                    assert_eq!(ask("DELETE", "/items/none").of(proxy.addr).await.status, 404);
                    sent.set(sent.get() + 2);
                }
            };
            join_all((0..8).map(|_| client())).await;
            if round % 2 == 0 {
                away.resume();
            } else {
                proxy.change(away.addr, r#"{"maintenance":false}"#).await;
                assert!(proxy.process.stop().await.success());
                proxy.restart().await;
            }
            proxy.all_serve().await;
            assert_eq!(
                proxy.metric("conflicts_total").await + proxy.metric("doubts_total").await,
                0.0,
                "{mode}"
            );
        }
        assert!(copies.iter().all(|copy| copy.data().counter == copies[0].data().counter));
    }
}
