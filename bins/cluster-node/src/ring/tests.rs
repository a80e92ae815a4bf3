use super::*;

fn received(pieces: &[Piece]) -> Vec<String> {
    let text = |piece: &Piece| match piece {
        Piece::Gap(count) => format!("gap {count}"),
        Piece::Event(batch, at) => (batch.first + *at as u64).to_string(),
    };
    pieces.iter().map(text).collect()
}

fn add(ring: &Ring, count: u64) {
    for _ in 0..count {
        ring.add([Event::Quorum(true)], None, SystemTime::UNIX_EPOCH);
    }
}

#[tokio::test]
async fn reader_resumes_and_gets_a_gap_for_dropped_events() {
    let ring = Ring::with_bounds(7, 4, 1 << 20);
    add(&ring, 2);
    let mut now = ring.reader_from(ring.next_number());
    assert!(now.read(10).is_empty());
    add(&ring, 1);
    assert!(now.wait().await);
    assert_eq!(received(&now.read(10)), ["3"]);
    assert_eq!(received(&ring.after("1").unwrap().read(1)), ["2"]);
    assert_eq!(received(&ring.after(&ring.id(2)).unwrap().read(10)), ["3"]);
    add(&ring, 5);
    assert_eq!(received(&now.read(2)), ["gap 1", "5", "6"]);
    assert_eq!(received(&now.read(10)), ["7", "8"]);
    assert!(now.read(10).is_empty());
    assert_eq!(received(&ring.after("0").unwrap().read(1)), ["gap 4", "5"]);
    // An id from another run or from the future: all kept events, after a gap of unknown size.
    for id in ["00000001-7", "99"] {
        assert_eq!(received(&ring.after(id).unwrap().read(1)), ["gap 0", "gap 4", "5"], "{id}");
    }
    let mut early = Ring::new(8).after(&ring.id(1)).unwrap();
    assert!(early.wait().await, "it is told before anything happens");
    assert_eq!(received(&early.read(1)), ["gap 0"]);
    assert!(ring.after("x").is_err() && ring.after("").is_err());
}

#[tokio::test]
async fn readers_end_when_they_have_read_all() {
    let ring = Ring::with_bounds(7, 4, 1 << 20);
    let mut reader = ring.reader_from(ring.next_number());
    add(&ring, 1);
    ring.close();
    ring.closed().await;
    assert!(reader.wait().await);
    assert_eq!(reader.read(9).len(), 1);
    assert!(!reader.wait().await);
}

#[test]
fn cursor_resumes_at_the_first_unread_event() {
    let ring = Ring::with_bounds(7, 4, 1 << 20);
    let add = |count| drop(ring.add(vec![Event::Quorum(true); count], None, SystemTime::UNIX_EPOCH));
    add(3);
    add(2);
    let resumed = |cursor: &str| {
        let Resumed { same_run, missed, batches, from, next } = ring.resume(cursor).unwrap();
        let unread: Vec<u64> = batches.iter().map(|(batch, at)| batch.first + *at as u64).collect();
        (same_run, missed, unread, from, next)
    };
    assert_eq!(resumed(""), (true, 0, vec![], 6, 6));
    assert_eq!(resumed("00000007-1"), (true, 0, vec![2, 4], 2, 6));
    assert_eq!(resumed("00000007-1+3"), (true, 0, vec![5], 5, 6));
    assert_eq!(resumed("00000007-5"), (true, 0, vec![], 6, 6));
    assert_eq!(resumed("00000001-4+1"), (false, 0, vec![1, 4], 1, 6), "of another run: all there is");
    add(4);
    assert_eq!(resumed("00000007-1"), (true, 4, vec![6], 2, 10));
    assert!(ring.resume("x").is_err() && ring.resume("00000007-1+x").is_err());
}

#[test]
fn batches_are_read_in_parts_and_go_whole() {
    let ring = Ring::with_bounds(7, 4, 1 << 20);
    let add = |count| ring.add(vec![Event::Quorum(true); count], None, SystemTime::UNIX_EPOCH).first;
    assert_eq!([add(3), add(2)], [1, 4]);
    let mut reader = ring.after("1").unwrap();
    assert_eq!(received(&reader.read(1)), ["2"]);
    assert_eq!(received(&reader.read(2)), ["3", "4"]);
    assert_eq!(add(2), 6);
    assert_eq!(ring.usage().0, 4, "no fewer than the bound are kept");
    assert_eq!(received(&reader.read(9)), ["5", "6", "7"]);
    assert_eq!(received(&ring.after("2").unwrap().read(2)), ["gap 1", "4", "5"]);
}

#[test]
fn bytes_are_bounded_and_the_newest_stays() {
    let ring = Ring::with_bounds(7, 100, 300);
    add(&ring, 10);
    assert_eq!(ring.usage(), (2, 256, 10));
    let line = cluster::LogLine { level: cluster::Level::Info, message: "x".repeat(1000) };
    ring.add([Event::Log(line)], None, SystemTime::UNIX_EPOCH);
    assert_eq!(ring.usage().0, 1);
}

#[test]
fn reader_that_begins_earlier_is_told_the_members_of_that_time() {
    let ring = Ring::new(7);
    let (n2, n3): (Arc<str>, Arc<str>) = ("n2".into(), "n3".into());
    ring.add([Event::Join(n2.clone()), Event::Quorum(true)], None, SystemTime::UNIX_EPOCH);
    ring.add(
        [Event::Leave(n2.clone()), Event::Quorum(false), Event::Join(n3.clone())],
        None,
        SystemTime::UNIX_EPOCH,
    );

    assert_eq!(ring.start(Some(3)).membership, (vec![n2], true));
    assert_eq!(ring.start(None).membership, (vec![n3], false));
}
