//! Differential test against hyper: any request that our server accepts, hyper must parse in the same way.

use std::cell::RefCell;
use std::convert::Infallible;
use std::rc::Rc;

use bytes::Bytes;
use http::{Response, StatusCode};
use http_body_util::{BodyExt, Empty};
use http1::server::Answer;
use http1::{AnswerHead, HeadLimits, Request};
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use proptest::prelude::*;
use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream};

const LIMITS: HeadLimits = HeadLimits { bytes: 64 * 1024, fields: 100 };

/// A request as a service sees it: method, target, fields in order, and the body if all of it came.
type Received = (String, String, Vec<(String, Vec<u8>)>, Option<Vec<u8>>);
type Log = Rc<RefCell<Vec<Received>>>;

struct Recorder(Log);

impl http1::Service for Recorder {
    type Body = Empty<Bytes>;

    async fn answer(&self, request: Request) -> Answer<Empty<Bytes>> {
        let Request { head, body, .. } = request;
        let body = body.collect().await.ok().map(|body| body.to_bytes().to_vec());
        let name = |name: &[u8]| String::from_utf8_lossy(name).to_ascii_lowercase();
        let fields = head.fields.iter().map(|(own, value)| (name(own), value.to_vec())).collect();
        self.0.borrow_mut().push((head.method.to_string(), head.target.to_string(), fields, body));
        Answer { head: AnswerHead::new(StatusCode::OK), body: Empty::new(), upgrade: None }
    }
}

struct Unwatched;

impl http1::Watch for Unwatched {
    fn waits(&self) {}
    fn begins(&self) {}
    fn answers(&self) {}
    fn is_ending(&self) -> bool {
        false
    }
}

/// Sends these bytes in steps, half-closes, and reads to the end.
async fn speak(mut client: DuplexStream, bytes: &[u8], step: usize) {
    for part in bytes.chunks(step) {
        if client.write_all(part).await.is_err() {
            break;
        }
        tokio::task::yield_now().await;
    }
    let _ = client.shutdown().await;
    let _ = client.read_to_end(&mut Vec::new()).await;
}

async fn received_by_us(bytes: &[u8], step: usize) -> Vec<Received> {
    let (client, server) = tokio::io::duplex(1 << 20);
    let log = Log::default();
    tokio::join!(http1::serve(server, LIMITS, Unwatched, Recorder(log.clone())), speak(client, bytes, step));
    log.take()
}

async fn received_by_hyper(bytes: &[u8]) -> Vec<Received> {
    let (client, server) = tokio::io::duplex(1 << 20);
    let log = Log::default();
    let shared = log.clone();
    let service = service_fn(move |request: http::Request<hyper::body::Incoming>| {
        let log = shared.clone();
        async move {
            let (head, body) = request.into_parts();
            let body = body.collect().await.ok().map(|body| body.to_bytes().to_vec());
            let fields =
                head.headers.iter().map(|(name, value)| (name.to_string(), value.as_bytes().to_vec()));
            log.borrow_mut().push((head.method.to_string(), head.uri.to_string(), fields.collect(), body));
            Ok::<_, Infallible>(Response::new(Empty::<Bytes>::new()))
        }
    });
    let mut builder = hyper::server::conn::http1::Builder::new();
    let serving = builder.half_close(true).serve_connection(TokioIo::new(server), service);
    let _ = tokio::join!(serving, speak(client, bytes, usize::MAX));
    log.take()
}

/// Groups the fields by name, as hyper's header map does.
fn by_name((method, target, mut fields, body): Received) -> Received {
    fields.sort_by(|one, other| one.0.cmp(&other.0));
    (method, target, fields, body)
}

fn request() -> impl Strategy<Value = String> {
    let field = prop_oneof![
        Just("Content-Length: 3"),
        Just("content-length:3"),
        Just("Content-Length: 03"),
        Just("Transfer-Encoding: chunked"),
        Just("Transfer-Encoding : chunked"),
        Just("Connection: close"),
        Just("Connection: keep-alive"),
        Just("Expect: 100-continue"),
        Just("X-One: a, b"),
        Just("x-one:\tc "),
        Just("Cookie: a=1; b=\"2\""),
    ];
    let body = prop_oneof![
        Just(""),
        Just("abc"),
        Just("3\r\nabc\r\n0\r\n\r\n"),
        Just("3;x=y\r\nabc\r\n0\r\nTrailer: 1\r\n\r\n"),
        Just("a\r\n0123456789\r\n0\r\n\r\n"),
        Just("3;x\ry\r\nabc\r\n0\r\n\r\n"),
        Just("x\r\n0\r\n\r\n"),
    ];
    let line = ("(GET|POST|PUT|DELETE|M-SEARCH)", "/[a-z0-9/%.]{0,9}(\\?[a-z=&]{0,5})?", "1\\.[01]");
    (line, proptest::collection::vec(field, 0..4), body).prop_map(
        |((method, target, version), fields, body)| {
            let fields: String = fields.iter().map(|field| format!("{field}\r\n")).collect();
            format!("{method} {target} HTTP/{version}\r\nHost: h\r\n{fields}\r\n{body}")
        },
    )
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 1000, ..ProptestConfig::default() })]

    #[test]
    fn what_is_taken_means_the_same(
        requests in proptest::collection::vec(request(), 1..4),
        damage in proptest::option::weighted(0.6, (any::<prop::sample::Index>(), any::<u8>())),
        step in 1usize..200,
    ) {
        let mut bytes = requests.concat().into_bytes();
        if let Some((place, byte)) = damage {
            let place = place.index(bytes.len());
            bytes[place] = byte;
        }
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        let (ours, split, theirs) = runtime.block_on(async {
            (
                received_by_us(&bytes, bytes.len()).await,
                received_by_us(&bytes, step).await,
                received_by_hyper(&bytes).await,
            )
        });
        let shown = String::from_utf8_lossy(&bytes).into_owned();
        prop_assert_eq!(&ours, &split, "split by {}: {:?}", step, &shown);
        // The end of a malformed body is unknown, so nothing after it is a request.
        let broken = ours.iter().position(|received| received.3.is_none());
        prop_assert!(broken.is_none_or(|place| place + 1 == ours.len()), "a request behind a broken one: {:?}", &shown);
        // We accept targets that hyper's URIs cannot represent. Those also drop everything after a '#'.
        let holds = |target: &str| target.parse::<http::Uri>().is_ok() && !target.contains('#');
        let known = ours.iter().take_while(|received| holds(&received.1)).count();
        for (place, received) in ours.into_iter().take(known).enumerate() {
            // A malformed body may be cut off at a different point.
            if received.3.is_none() {
                break;
            }
            let other = theirs.get(place).cloned().map(by_name);
            prop_assert_eq!(Some(by_name(received)), other, "request {} of {:?}", place, &shown);
        }
    }
}

#[tokio::test]
async fn nothing_behind_a_broken_body_is_a_request() {
    for body in [
        "x\r\n0\r\n\r\n",
        "3;x\ry\r\n0\r\n\r\n",
        "3;x\ry\r\n0\r\na: b\r\n\r\n",
        "3\r\nabcd\r\n0\r\n\r\n",
        "3\u{c}\r\nabc\r\n0\r\n\r\n",
    ] {
        let bytes = format!(
            "PUT /1 HTTP/1.1\r\nHost: h\r\nTransfer-Encoding: chunked\r\n\r\n{body}GET /2 HTTP/1.1\r\nHost: h\r\n\r\n"
        );
        let received = received_by_us(bytes.as_bytes(), bytes.len()).await;
        assert_eq!(
            received.iter().map(|received| (&*received.1, &received.3)).collect::<Vec<_>>(),
            [("/1", &None)],
            "{body:?}"
        );
    }
}
