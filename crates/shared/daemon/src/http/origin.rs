//! Validates the configured CORS origin.

use http::Uri;

/// An error message if no browser would send this as an origin; `None` if it is valid or `*` (any origin).
pub fn origin_problem(text: &str) -> Option<String> {
    (text != "*" && !is_origin(text)).then(|| {
        format!(
            "{text:?} is not an origin: write * or scheme://host[:port] without the default port, as in \
             https://app.example or http://localhost:3000"
        )
    })
}

/// Whether a browser could send this as an origin. A trailing slash is ignored.
fn is_origin(text: &str) -> bool {
    let Ok(uri) = text.parse::<Uri>() else { return false };
    let (Some(scheme), Some(authority)) = (uri.scheme_str(), uri.authority()) else { return false };
    let default = match scheme {
        "http" => 80,
        "https" => 443,
        _ => 0,
    };
    let is_port = |text: &str| text.parse::<u16>().is_ok_and(|port| port != default);
    let port = authority.as_str().strip_prefix(authority.host());
    port.is_some_and(|port| port.is_empty() || port.strip_prefix(':').is_some_and(is_port))
        && text.trim_end_matches('/').eq_ignore_ascii_case(&format!("{scheme}://{authority}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_origin_is_what_browsers_send() {
        for good in [
            "https://app.example",
            "https://App.example/",
            "http://localhost:3000",
            "http://[::1]:81",
            "http://a:443",
            "capacitor://localhost",
        ] {
            assert!(is_origin(good), "{good}");
        }
        for bad in [
            "",
            "example.com",
            "localhost:3000",
            "//a.example",
            "https://a/b",
            "https://a?b",
            "https://a#b",
            "https://u@a",
            "https://a:443",
            "http://a:",
            "https://a, https://b",
            "https://*.example/*",
        ] {
            assert!(!is_origin(bad), "{bad}");
        }
    }
}
