//! The answer to a client whose write was not stored.

use super::*;

#[test]
fn only_a_504_means_that_the_write_is_in_doubt() {
    let status = |error, keyed| not_appended(error, keyed, 1).status.as_u16();
    for keyed in [true, false] {
        assert_eq!(status(AppendError::InDoubt { what: "no answer".into() }, keyed), 504);
        assert_eq!(status(AppendError::NoNodes, keyed), 503);
        assert_eq!(status(AppendError::Full { pending_bytes: 9, limit: 9 }, keyed), 503);
    }
}
