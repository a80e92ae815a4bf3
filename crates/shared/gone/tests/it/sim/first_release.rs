//! The rules of the first release, for mixed fleets: a lease expires by the store's clock.

use gone::lease::rules::{Contender, Kept, Record, Reply, Request, Scene, decide};

/// How those rules answer an acquire request.
pub(super) fn acquire(kept: &mut Kept, scene: &Scene<'_>, from: &Contender, request: &Request) -> Reply {
    let Request::Acquire { floor, .. } = request else { return decide(kept, scene, from, request).0 };
    let is_over = |record: &Record| record.run == scene.run && scene.now_us >= record.end_us;
    match kept.record.as_ref().filter(|record| is_over(record)).map(Record::seen) {
        Some(observed) => {
            let request = Request::Acquire { observed: Some(observed), floor: *floor, fresh: false };
            decide(kept, scene, from, &request).0
        }
        None => decide(kept, scene, from, request).0,
    }
}
