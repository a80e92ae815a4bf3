//! Parses query strings and URL-encoded forms.

use common::node::NodeId;
use http::Uri;

use super::fault::Fault;
use super::routes::decode;

/// The parameters of a query.
pub(super) struct Query(Vec<(String, String)>);

impl Query {
    /// The parameters of a request. `+` is a space, as in forms.
    pub(super) fn of(uri: &Uri) -> Self {
        Self::form(uri.query().unwrap_or_default())
    }

    /// Parses a URL-encoded form.
    pub(super) fn form(text: &str) -> Self {
        let pairs = text.split('&').filter(|pair| !pair.is_empty());
        let split = |pair: &str| {
            let (key, value) = pair.split_once('=').unwrap_or((pair, ""));
            (decode(&key.replace('+', " ")), decode(&value.replace('+', " ")))
        };
        Self(pairs.map(split).collect())
    }

    /// The first value of a parameter; `None` also if that is empty.
    pub(super) fn get(&self, key: &str) -> Option<&str> {
        self.0
            .iter()
            .find(|(name, _)| name == key)
            .map(|(_, value)| value.as_str())
            .filter(|value| !value.is_empty())
    }

    /// Whether a switch is on. Only `true` turns it on, so that no other spelling drops writes by accident.
    pub(super) fn on(&self, key: &str) -> bool {
        self.get(key) == Some("true")
    }

    /// The node that `node=` names.
    ///
    /// # Errors
    /// 400 if that is not `HOST:PORT`.
    pub(super) fn node(&self) -> Result<Option<NodeId>, Fault> {
        self.get("node").map(|text| address("node", text)).transpose()
    }
}

/// Parses `HOST:PORT`; `what` names the parameter in errors.
///
/// # Errors
/// 400 if it is not `HOST:PORT`.
pub(super) fn address(what: &str, text: &str) -> Result<NodeId, Fault> {
    text.parse::<NodeId>().map_err(|error| Fault::unrecognized(what, error.to_string()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_true_switches_on() {
        let on = |target: &str| Query::of(&target.parse().unwrap()).on("discard");
        assert!(on("/nodes?discard=true") && on("/nodes?a&discard=tru%65&discard=false"));
        assert!(
            !on("/nodes") && !on("/nodes?discard") && !on("/nodes?discard=1") && !on("/nodes?discard=TRUE")
        );
    }
}
