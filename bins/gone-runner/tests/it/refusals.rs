//! What would be a guess, or could run a job twice, is refused.

use crate::harness::{done, fails};

#[tokio::test]
async fn only_keygen_works_without_a_store() {
    for line in [
        "run --id a -- true",
        "once --id a --wait -- true",
        "send --id a hi",
        "status --id a",
        "step-down --id a",
        "list",
    ] {
        let said = fails(2, &line.split(' ').collect::<Vec<_>>(), "").await;
        assert!(said.contains("--lock redis://10.0.0.5:6379"), "{line}: {said}");
    }
    done(&["keygen"], "").await;
}
