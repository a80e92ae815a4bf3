//! Maps request paths to routes.

use std::borrow::Cow;

use percent_encoding::percent_decode_str;

/// A matched route. Names are percent-decoded but otherwise unchanged.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Route<'a> {
    /// `/service`: the names of all services.
    Services,
    /// `/service/NAME`: the nodes of a key.
    Lookup(Cow<'a, str>),
    /// `/batch/NAME`: the nodes of many keys.
    Batch(Cow<'a, str>),
    /// `/nodes/NAME`: all nodes.
    Nodes(Cow<'a, str>),
    /// `/confirm-empty/NAME`: drop the service's held nodes.
    ConfirmEmpty(Cow<'a, str>),
    /// None of these.
    Other,
}

impl Route<'_> {
    /// Whether a request to this route changes the services.
    pub(super) const fn changes(&self) -> bool {
        matches!(self, Self::ConfirmEmpty(_))
    }

    /// The allowed methods; `None` for an unknown route.
    pub(super) const fn allow(&self) -> Option<&'static str> {
        match self {
            Self::Services | Self::Lookup(_) => Some("GET, HEAD, POST"),
            Self::Batch(_) | Self::ConfirmEmpty(_) => Some("POST"),
            Self::Nodes(_) => Some("GET, HEAD"),
            Self::Other => None,
        }
    }
}

/// Matches `path`. The name is the whole rest of the path, including slashes and dots.
pub(super) fn route(path: &str) -> Route<'_> {
    if let Some(name) = path.strip_prefix("/service/") {
        Route::Lookup(decode(name))
    } else if path == "/service" {
        Route::Services
    } else if let Some(name) = path.strip_prefix("/batch/") {
        Route::Batch(decode(name))
    } else if let Some(name) = path.strip_prefix("/nodes/") {
        Route::Nodes(decode(name))
    } else if let Some(name) = path.strip_prefix("/confirm-empty/") {
        Route::ConfirmEmpty(decode(name))
    } else {
        Route::Other
    }
}

/// Percent-decodes a name. A `%` without two hex digits is kept, and invalid UTF-8 becomes U+FFFD.
fn decode(name: &str) -> Cow<'_, str> {
    percent_decode_str(name).decode_utf8_lossy()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_table_has_every_route() {
        let mut kinds = Vec::new();
        for (path, methods) in crate::settings::PROGRAM.routes {
            let route = route(path);
            assert_eq!(route.allow(), Some(*methods), "{path}");
            kinds.push(std::mem::discriminant(&route));
            // A new route has to be added to the table, too.
            match route {
                Route::Services | Route::Lookup(_) | Route::Batch(_) | Route::Nodes(_) => {}
                Route::ConfirmEmpty(_) | Route::Other => {}
            }
        }
        kinds.dedup();
        assert_eq!(kinds.len(), 5);
    }

    #[test]
    fn name_is_the_rest_of_the_path() {
        for (path, name) in [
            ("/service/bar", "bar"),
            ("/service/bar/", "bar/"),
            ("/service/", ""),
            ("/service//bar", "/bar"),
            ("/service/../service/bar", "../service/bar"),
            ("/service/a%2Fb", "a/b"),
            ("/service/a/b", "a/b"),
            ("/service/sp%20ace", "sp ace"),
            ("/service/a+b", "a+b"),
            ("/service/%C3%A9", "é"),
            ("/service/100%", "100%"),
            ("/service/%FF", "\u{fffd}"),
        ] {
            assert_eq!(route(path), Route::Lookup(name.into()), "{path}");
        }
        assert_eq!(route("/service"), Route::Services);
        assert_eq!(route("/batch/a%20b"), Route::Batch("a b".into()));
        assert_eq!(route("/nodes/x"), Route::Nodes("x".into()));
        for path in ["/", "", "/servicefoo", "/batch", "/nodes", "/Service/x", "//service/x"] {
            assert_eq!(route(path), Route::Other, "{path}");
        }
    }
}
