//! Maps request paths to routes and their allowed methods. Pure.

use daemon::http::Refusal;
use http::Method;
use percent_encoding::percent_decode_str;
use reception::Name;

use crate::serve::keyed_tasks::InstanceKey;

/// A route of the API, with its path parameters.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Route {
    /// `/v1/services`.
    Services,
    /// `/v1/services/NAME`.
    Service(Name),
    /// `/v1/services/NAME/ID`.
    Instance(InstanceKey),
    /// `/v1/services/NAME/ID/heartbeat`.
    Heartbeat(InstanceKey),
    /// `/v1/leader/NAME`.
    Leader(Name),
    /// `/v1/leader/NAME/ID`.
    Candidate(InstanceKey),
}

impl Route {
    /// Parses a request path.
    ///
    /// # Errors
    /// 404 for an unknown path, 400 for an invalid name or id.
    pub fn parse(path: &str) -> Result<Self, Refusal> {
        let segments: Vec<&str> = path.split('/').skip(1).collect();
        match segments.as_slice() {
            ["v1", "services"] => Ok(Self::Services),
            ["v1", "services", name] => Ok(Self::Service(named(name)?)),
            ["v1", "services", name, id] => Ok(Self::Instance(key(name, id)?)),
            ["v1", "services", name, id, "heartbeat"] => Ok(Self::Heartbeat(key(name, id)?)),
            ["v1", "leader", name] => Ok(Self::Leader(named(name)?)),
            ["v1", "leader", name, id] => Ok(Self::Candidate(key(name, id)?)),
            _ => Err(Refusal::not_found(
                "no such route: use /v1/services, /v1/services/NAME, /v1/services/NAME/ID, /v1/leader/NAME \
                 or an admin route",
            )),
        }
    }

    /// The allowed methods, as in an `Allow` header.
    pub const fn allow(&self) -> &'static str {
        match self {
            Self::Services | Self::Service(_) => "GET, HEAD",
            Self::Instance(_) => "PUT, DELETE",
            Self::Heartbeat(_) => "POST",
            Self::Leader(_) => "GET, HEAD, POST",
            Self::Candidate(_) => "DELETE",
        }
    }
}

/// Whether a method changes anything.
pub fn changes(method: &Method) -> bool {
    *method != Method::GET && *method != Method::HEAD
}

fn named(segment: &str) -> Result<Name, Refusal> {
    Name::new(&decoded(segment)?).map_err(|error| Refusal::bad(error.to_string()))
}

/// Ids follow the same rules as names.
fn key(name: &str, id: &str) -> Result<InstanceKey, Refusal> {
    Ok((named(name)?, named(id)?.as_str().to_owned()))
}

fn decoded(segment: &str) -> Result<String, Refusal> {
    let text = percent_decode_str(segment).decode_utf8();
    text.map(String::from).map_err(|_| Refusal::bad(format!("'{segment}' in the path is not UTF-8")))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn status(path: &str) -> u16 {
        Route::parse(path).map_or_else(|refusal| refusal.status.as_u16(), |_| 200)
    }

    #[test]
    fn only_reads_change_nothing() {
        for (method, expected) in
            [(Method::GET, false), (Method::HEAD, false), (Method::PUT, true), (Method::DELETE, true)]
        {
            assert_eq!(changes(&method), expected, "{method}");
        }
    }

    #[test]
    fn paths_mean_what_the_reference_says() {
        let name = |text| Name::new(text).unwrap();
        assert_eq!(Route::parse("/v1/services").unwrap(), Route::Services);
        assert_eq!(Route::parse("/v1/services/a%20b").unwrap(), Route::Service(name("a b")));
        assert_eq!(
            Route::parse("/v1/services/web/%C3%A4/heartbeat").unwrap(),
            Route::Heartbeat((name("web"), "ä".into()))
        );
        assert_eq!(Route::parse("/v1/leader/web/a").unwrap(), Route::Candidate((name("web"), "a".into())));
    }

    #[test]
    fn other_paths_are_404_and_bad_names_400() {
        for path in ["/", "/v1", "/v2/services", "/v1/services/web/a/other", "/v1/leader", "v1/services"] {
            assert_eq!(status(path), 404, "{path}");
        }
        for path in [
            "/v1/services/",
            "/v1/services/a%2Fb",
            "/v1/services/%FF",
            "/v1/services/..",
            "/v1/services/web/",
        ] {
            assert_eq!(status(path), 400, "{path}");
        }
    }

    #[test]
    fn the_table_has_every_route() {
        let mut variants = Vec::new();
        for (path, methods) in crate::settings::PROGRAM.routes {
            let route = Route::parse(&path.replace(['{', '}'], "")).unwrap();
            assert_eq!(route.allow(), *methods, "{path}");
            variants.push(std::mem::discriminant(&route));
            // This match fails to compile when a route is added: add it to the table too.
            match route {
                Route::Services | Route::Service(_) | Route::Instance(_) => {}
                Route::Heartbeat(_) | Route::Leader(_) | Route::Candidate(_) => {}
            }
        }
        variants.dedup();
        assert_eq!(variants.len(), 6);
    }
}
