//! API routes: parses paths and lists their methods. Pure.

use daemon::http::Refusal;
use http::Method;
use percent_encoding::percent_decode_str;

/// A route of the API.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Route {
    /// `/api/v1/login`.
    Login,
    /// `/api/v1/cluster`.
    Names,
    /// `/api/v1/cluster/NAME`.
    Cluster,
    /// `.../admin/NODE/ACTION`.
    Admin {
        /// The node that is to carry it out.
        node: String,
        /// The name of the action.
        action: String,
    },
    /// `.../broadcast`.
    Broadcast,
    /// `.../send/NODE`.
    Send(String),
    /// `.../query/QUERY`.
    Query(String),
    /// `.../reply/NODE/ID`.
    Reply {
        /// The node that has asked.
        node: String,
        /// The id of its query.
        id: String,
    },
    /// `.../nodes/NODE`.
    Node(String),
    /// `.../settings`.
    Settings,
    /// `.../statedump`.
    Statedump,
    /// `.../events`.
    Events,
}

impl Route {
    /// Parses a request path on the node named `own`.
    ///
    /// # Errors
    /// 404 for an unknown path or another node's name, 400 for invalid UTF-8.
    pub fn parse(path: &str, own: &str) -> Result<Self, Refusal> {
        let segments: Vec<&str> = path.split('/').skip(1).collect();
        let rest = match segments.as_slice() {
            ["api", "v1", "login"] => return Ok(Self::Login),
            ["api", "v1", "cluster"] => return Ok(Self::Names),
            ["api", "v1", "cluster", name, rest @ ..] => {
                let name = decoded(name)?;
                if name != own {
                    return Err(Refusal::not_found(format!("this is node {own}, not '{name}'")));
                }
                rest
            }
            _ => return Err(unknown()),
        };
        match rest {
            [] => Ok(Self::Cluster),
            ["admin", node, action] if !action.is_empty() => {
                Ok(Self::Admin { node: decoded(node)?, action: decoded(action)? })
            }
            ["broadcast"] => Ok(Self::Broadcast),
            ["send", node] => Ok(Self::Send(decoded(node)?)),
            ["query", name] => Ok(Self::Query(decoded(name)?)),
            ["reply", node, id] => Ok(Self::Reply { node: decoded(node)?, id: decoded(id)? }),
            ["nodes", node] => Ok(Self::Node(decoded(node)?)),
            ["settings"] => Ok(Self::Settings),
            ["statedump"] => Ok(Self::Statedump),
            ["events"] => Ok(Self::Events),
            _ => Err(unknown()),
        }
    }

    /// The allowed methods, as in the `Allow` header.
    pub const fn allow(&self) -> &'static str {
        match self {
            Self::Names | Self::Cluster | Self::Events => "GET, HEAD",
            Self::Settings => "GET, HEAD, PUT",
            Self::Node(_) => "PUT, DELETE",
            Self::Login | Self::Admin { .. } | Self::Broadcast | Self::Send(_) | Self::Statedump => "POST",
            Self::Query(_) | Self::Reply { .. } => "POST",
        }
    }
}

/// Whether the method is read-only.
pub fn is_read(method: &Method) -> bool {
    *method == Method::GET || *method == Method::HEAD
}

fn unknown() -> Refusal {
    Refusal::not_found(
        "no such route; besides the admin routes, there are /api/v1/login, /api/v1/cluster, \
         /api/v1/cluster/NAME and, below it, events, broadcast, send/NODE, query/QUERY, reply/NODE/ID, \
         admin/NODE/ACTION, nodes/NODE, settings and statedump",
    )
}

fn decoded(segment: &str) -> Result<String, Refusal> {
    let text = percent_decode_str(segment).decode_utf8();
    text.map(String::from).map_err(|_| Refusal::bad(format!("'{segment}' in the path is not UTF-8")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn paths_mean_what_the_reference_says() {
        let parse = |path: &str| Route::parse(path, "server1").unwrap();
        assert_eq!(parse("/api/v1/cluster"), Route::Names);
        // The name is made of letters that also occur in the path.
        assert_eq!(parse("/api/v1/cluster/server1"), Route::Cluster);
        assert_eq!(
            parse("/api/v1/cluster/server1/admin/n%202/reconnect"),
            Route::Admin { node: "n 2".into(), action: "reconnect".into() }
        );
        assert_eq!(parse("/api/v1/cluster/server1/send/n2"), Route::Send("n2".into()));
        for (path, status) in [
            ("/", 404),
            ("/api/v1/cluster/", 404),
            ("/api/v1/cluster/n2", 404),
            ("/api/v1/cluster/server1/", 404),
            ("/api/v1/cluster/server1/admin/n2", 404),
            ("/api/v1/cluster/server1/admin/n2/", 404),
            ("/api/v1/cluster/server1/send/%FF", 400),
            ("/api/v2/cluster", 404),
        ] {
            assert_eq!(Route::parse(path, "server1").unwrap_err().status, status, "{path}");
        }
    }

    #[test]
    fn the_table_has_every_route() {
        let mut routes = Vec::new();
        for (path, methods) in crate::settings::PROGRAM.routes {
            let path = path.replace("{name}", "server1").replace(['{', '}'], "");
            let route = Route::parse(&path, "server1").unwrap();
            assert_eq!(route.allow(), *methods, "{path}");
            routes.push(std::mem::discriminant(&route));
            // A new route has to be added to the table, too.
            match route {
                Route::Login | Route::Names | Route::Cluster | Route::Admin { .. } | Route::Broadcast => {}
                Route::Send(_) | Route::Node(_) | Route::Settings | Route::Statedump | Route::Events => {}
                Route::Query(_) | Route::Reply { .. } => {}
            }
        }
        routes.dedup();
        assert_eq!(routes.len(), 12);
    }
}
