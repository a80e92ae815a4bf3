//! Hides the parts of a request target in which clients send passwords and tokens.

/// What is shown instead of a secret.
pub const MASK: &str = "***";

/// The target with the values of its query and of its path parameters masked: `/a;s=***?u=***&p=***`. No list of
/// names could say which are secret, so all are. A target that is not a path may begin with a password, and is
/// masked whole.
pub fn mask_target(target: &str) -> String {
    if !target.starts_with('/') && target != "*" {
        return MASK.to_owned();
    }
    let (path, query) = target.split_at(target.find(['?', '#']).unwrap_or(target.len()));
    let segment = |segment: &str| match segment.split_once(';') {
        Some((name, parameters)) => format!("{name};{}", mask_values(parameters, ";")),
        None => segment.to_owned(),
    };
    let path = path.split('/').map(segment).collect::<Vec<_>>().join("/");
    match query.split_at_checked(1) {
        Some((mark, query)) => format!("{path}{mark}{}", mask_values(query, "&")),
        None => path,
    }
}

fn mask_values(pairs: &str, separator: &str) -> String {
    let masked = pairs.split(separator).map(|pair| match pair.split_once('=') {
        // Otherwise the pair may be a bare token, which in Base64 can end with `=`.
        Some((name, value)) if !value.trim_matches('=').is_empty() => format!("{name}={MASK}"),
        _ if pair.is_empty() => String::new(),
        _ => MASK.to_owned(),
    });
    masked.collect::<Vec<_>>().join(separator)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_are_masked_and_names_stay() {
        for (target, masked) in [
            ("/users/7", "/users/7"),
            ("*", "*"),
            ("/a?", "/a?"),
            ("/write?u=ann&p=a=b;c", "/write?u=***&p=***"),
            ("/a?secret&c2VjcmV0IQ==&\u{e9}=1", "/a?***&***&\u{e9}=***"),
            ("/a;jsessionid=secret/b?c=d", "/a;jsessionid=***/b?c=***"),
            ("/a#access_token=secret", "/a#access_token=***"),
            ("ftp://ann:secret@host/", "***"),
        ] {
            assert_eq!(mask_target(target), masked);
            assert_eq!(mask_target(masked), masked);
        }
    }
}
