//! What the name of a field or header says about its value.

/// The words of a name: `taskUid`, `task_uid` and `Task-UID` all have `task` and `uid`, in some letter case.
pub fn words(name: &str) -> impl Iterator<Item = &str> {
    let mut rest = name;
    std::iter::from_fn(move || {
        rest = rest.trim_start_matches(|letter: char| !letter.is_ascii_alphanumeric());
        let ends = |pair: &[u8]| {
            !pair[1].is_ascii_alphanumeric() || pair[0].is_ascii_lowercase() && pair[1].is_ascii_uppercase()
        };
        let end = rest.as_bytes().windows(2).position(ends).map_or(rest.len(), |last| last + 1);
        let (word, after) = rest.split_at(end);
        rest = after;
        (!word.is_empty()).then_some(word)
    })
}

/// Whether `name` is in a list, in any letter case.
pub fn is_among(name: &str, list: &[impl AsRef<str>]) -> bool {
    list.iter().any(|listed| name.eq_ignore_ascii_case(listed.as_ref()))
}

/// Whether the last word of `name` is in a list.
pub fn ends_with(name: &str, list: &[&str]) -> bool {
    words(name).last().is_some_and(|last| is_among(last, list))
}

/// Whether it names one exchange, so that its value differs each time and is never sent back.
pub fn is_of_the_request(name: &str) -> bool {
    const WORDS: [&str; 8] =
        ["request", "req", "trace", "span", "correlation", "requestid", "traceid", "idempotency"];
    let mut words = words(name);
    // `pullRequestId` is an item's id, `x-amz-request-id` is not.
    let is_qualified = name.contains('-');
    words.next().is_some_and(|first| is_among(first, &WORDS))
        || is_qualified && words.any(|word| is_among(word, &WORDS))
}

/// Whether it names an id.
pub fn is_id(name: &str) -> bool {
    ends_with(name, &["id", "ids", "pk", "uid", "uids", "uuid", "uuids", "guid"]) && !is_of_the_request(name)
}

/// Whether it names a value that a client may send back: an id, a token or a key.
pub(crate) fn is_handle(name: &str) -> bool {
    is_id(name) || ends_with(name, &["token", "key"]) && !is_of_the_request(name)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_id_is_the_last_word_in_any_spelling_but_never_that_of_a_request() {
        for name in
            ["id", "ID", "_id", "pk", "taskUid", "userID", "order_id", "Docker-Upload-UUID", "pullRequestId"]
        {
            assert!(is_id(name), "{name}");
        }
        for name in
            ["valid", "paid", "id_card", "request_id", "requestId", "traceID", "X-Couch-Request-ID", "", "é"]
        {
            assert!(!is_id(name), "{name}");
        }
        assert!(
            is_handle("access_token")
                && is_handle("key")
                && !is_handle("monkey")
                && !is_handle("Idempotency-Key")
        );
    }
}
