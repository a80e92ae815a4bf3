//! A span that is not logged allocates nothing. A separate test binary, because it counts every allocation.

use std::alloc::{GlobalAlloc, Layout, System};
use std::cell::Cell;

use http::Method;
use http1::{Fields, RequestHead, Version};
use trace::NewTrace;
use tracing_subscriber::filter::LevelFilter;

// Included by path: linking the crate would bring in a second global allocator.
#[expect(unreachable_pub, reason = "it is a part of a library")]
#[path = "../src/config/trace.rs"]
mod trace;

thread_local! {
    static ALLOCATIONS: Cell<u64> = const { Cell::new(0) };
}

struct Counting;

// SAFETY: every call is forwarded unchanged to the system allocator.
unsafe impl GlobalAlloc for Counting {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        ALLOCATIONS.set(ALLOCATIONS.get() + 1);
        // SAFETY: the caller upholds the same contract.
        unsafe { System.alloc(layout) }
    }

    unsafe fn dealloc(&self, memory: *mut u8, layout: Layout) {
        // SAFETY: as above.
        unsafe { System.dealloc(memory, layout) }
    }
}

#[global_allocator]
static ALLOCATOR: Counting = Counting;

/// The number of allocations for 100 requests at this log level.
fn counted(level: LevelFilter, traceparent: &'static str) -> u64 {
    let mut fields = Fields::default();
    fields.push(trace::TRACEPARENT, traceparent);
    let head =
        RequestHead { method: Method::GET, target: "/kv/a?q=1".into(), version: Version::Http11, fields };
    let subscriber = tracing_subscriber::fmt().with_writer(std::io::sink).with_max_level(level).finish();
    tracing::subscriber::with_default(subscriber, || {
        let request = || {
            let mut head = head.clone();
            let before = ALLOCATIONS.get();
            trace::normalize(&mut head.fields, NewTrace::Sampled, || (1, 1));
            let span = trace::request_span(&head);
            span.record("node", "127.0.0.1:8080");
            span.record("attempt", 1);
            let own = span.clone();
            own.in_scope(|| tracing::debug!(status = 200, "responded"));
            drop((span, own));
            ALLOCATIONS.get() - before
        };
        // Warm-up: the first request registers the call sites with the subscriber.
        request();
        (0..100).map(|_| request()).sum()
    })
}

#[test]
fn a_span_that_is_not_logged_takes_no_memory() {
    let given = "00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01";
    assert_eq!(counted(LevelFilter::INFO, given), 0);
    // A generated `traceparent` takes one allocation, for its text.
    assert_eq!(counted(LevelFilter::INFO, "x"), 100);
    assert!(counted(LevelFilter::DEBUG, given) >= 100, "this would not notice a span");
}
