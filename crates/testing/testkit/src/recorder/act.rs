//! Fault injection for recording nodes: rules that match requests, and the actions they trigger.

use std::fmt;
use std::time::Duration;

use bytes::Bytes;
use http::{HeaderMap, Method, Uri};

/// The head of a request, as a rule sees it.
#[derive(Debug)]
pub struct IncomingRequest<'a> {
    /// The method.
    pub method: &'a Method,
    /// The target.
    pub uri: &'a Uri,
    /// The headers.
    pub headers: &'a HeaderMap,
    /// How many requests this rule had matched before this one.
    pub count: u64,
}

/// An action to take on a request. All except [`Act::CloseBefore`] read the whole body first.
#[derive(Clone, Debug)]
pub enum Act {
    /// Answers with this status.
    Status(u16),
    /// Answers with this status and `Retry-After`.
    RetryAfter(u16, u64),
    /// Answers with a status, headers and a body.
    Answer(u16, Vec<(String, String)>, Bytes),
    /// Waits this long, then applies the request and answers as usual.
    Delay(Duration),
    /// Applies the request at once, and answers after this delay.
    Late(Duration),
    /// Closes the connection after the request head, applying nothing.
    CloseBefore,
    /// Applies the request and closes the connection without answering.
    CloseAfter,
    /// Applies the request and hangs until the client disconnects.
    Hang,
    /// Applies the request, sends a shorter body than it declares, and closes the connection.
    Truncate,
    /// Streams these chunks without a length, with a pause before each.
    Stream(Vec<Bytes>, Duration),
    /// Switches protocols (101, `Upgrade: echo`) and echoes every byte.
    Echo,
}

type When = Box<dyn FnMut(&IncomingRequest<'_>) -> bool + Send>;

/// Selects the requests that an [`Act`] applies to. By default that is all of them, including reads and
/// health checks.
pub struct Rule {
    act: Act,
    methods: Vec<Method>,
    path: Option<String>,
    when: Option<When>,
    skip: u64,
    times: u64,
    count: u64,
}

impl Rule {
    /// A rule that applies `act` to every request.
    pub fn new(act: Act) -> Self {
        Self { act, methods: Vec::new(), path: None, when: None, skip: 0, times: u64::MAX, count: 0 }
    }

    /// Only for this method; call again to add more.
    pub fn method(mut self, method: Method) -> Self {
        self.methods.push(method);
        self
    }

    /// Only for writes: POST, PUT, PATCH, DELETE.
    pub fn writes(self) -> Self {
        self.method(Method::POST).method(Method::PUT).method(Method::PATCH).method(Method::DELETE)
    }

    /// Only for reads: GET, HEAD, OPTIONS.
    pub fn reads(self) -> Self {
        self.method(Method::GET).method(Method::HEAD).method(Method::OPTIONS)
    }

    /// Only for paths that start with `prefix`.
    pub fn path(mut self, prefix: impl Into<String>) -> Self {
        self.path = Some(prefix.into());
        self
    }

    /// Only for requests that satisfy this predicate.
    pub fn when(mut self, when: impl FnMut(&IncomingRequest<'_>) -> bool + Send + 'static) -> Self {
        self.when = Some(Box::new(when));
        self
    }

    /// Skips this many matching requests first.
    pub fn skip(mut self, skip: u64) -> Self {
        self.skip = skip;
        self
    }

    /// Applies to at most this many requests.
    pub fn times(mut self, times: u64) -> Self {
        self.times = times;
        self
    }

    /// The action for this request, if the rule matches.
    pub(super) fn apply(&mut self, method: &Method, uri: &Uri, headers: &HeaderMap) -> Option<Act> {
        let by_method = self.methods.is_empty() || self.methods.contains(method);
        let by_path = self.path.as_ref().is_none_or(|prefix| uri.path().starts_with(prefix.as_str()));
        if !by_method || !by_path {
            return None;
        }
        let request = IncomingRequest { method, uri, headers, count: self.count };
        if !self.when.as_mut().is_none_or(|when| when(&request)) {
            return None;
        }
        let place = self.count;
        self.count += 1;
        (place >= self.skip && place - self.skip < self.times).then(|| self.act.clone())
    }
}

impl fmt::Debug for Rule {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Rule").field("act", &self.act).field("methods", &self.methods).finish_non_exhaustive()
    }
}
