//! The decoders of the wire take any bytes, and its format stays as it is.

use bytes::Bytes;
use mirror::{Change, Edit, History, Milestone, Operation, Point, Region, RelativePath};
use standby::{Position, Span};
use standby_runner::protocol::{self, Call, Order, Reply};
use testkit::TempDir;

fn frame(message: &impl serde::Serialize) -> Vec<u8> {
    let mut frame = Vec::new();
    protocol::put(&mut frame, message);
    frame
}

fn decode(bytes: &[u8]) {
    let mut received = Bytes::copy_from_slice(bytes);
    while let Ok(Some(frame)) = protocol::Frames::default().take(&mut received) {
        assert!(frame.len() + received.len() < bytes.len());
    }
    // A changed length would keep most inputs from the decoders behind the first.
    for content in (0..8).filter_map(|start| bytes.get(start..)) {
        let _ = (
            serde_json::from_slice::<Call>(content),
            protocol::decode::<Reply>(content),
            protocol::decode::<Order<'_>>(content),
        );
        let Ok(Change { path, operation, .. }) = Change::decode(content) else { continue };
        assert_inside(&path);
        if let Operation::Rename { to: other, .. } | Operation::Link { existing: other } = operation {
            assert_inside(&other);
        }
    }
}

fn assert_inside(path: &RelativePath) {
    let shown = path.to_string();
    assert!(!shown.contains("//") && shown.split('/').all(|name| name != ".."), "{shown}");
}

#[test]
fn no_bytes_crash_a_decoder_or_name_a_path_outside() {
    let (corpus, path) = (TempDir::new(), RelativePath::new(b"a/.x/..b/,.").unwrap());
    let operations = [
        Operation::Rename { to: path.clone(), flags: 0 },
        Operation::Link { existing: path.clone() },
        Operation::Create { mode: 0o120_777, umask: 0, uid: 0, gid: 0, device: 0, target: b"/" },
        Operation::Edit(Edit::Write { offset: 1 << 40, data: b"text" }),
    ];
    for (n, operation) in operations.into_iter().enumerate() {
        let change = &Change { path: path.clone(), time: None, operation }.encode();
        corpus.write(n.to_string(), frame(&Order::Change { epoch: 1, change }));
    }
    corpus.write(
        "call",
        r#"{"Follow":{"group":1,"hello":{"epoch":2,"copy":3,"address":"a:1","position":null}}}"#,
    );
    corpus.write(
        "regions",
        frame(&Order::Include(vec![Region::Bytes(path.clone(), 1..9), Region::After(path)])),
    );
    let checksums = mirror::Scan::new(&mirror::Tree::open(&corpus).unwrap(), None).flatten().collect();
    corpus.write("checksums", frame(&Reply::Checksums(Ok(checksums))));
    testkit::fuzz(&corpus, &[b"/", b"..", b"/../", b"\0", &[0xff; 10]], decode);
}

#[test]
fn version_1_has_these_bytes() {
    let at = Position { epoch: 7, number: 9 };
    let orders = [
        Order::Change { epoch: 7, change: b"c" },
        Order::Follow(at),
        Order::Refill,
        Order::Flush,
        Order::Scan(None),
        Order::Checksums,
        Order::Tail(at),
        Order::Discard(RelativePath::root()),
    ];
    assert_eq!(frame(&orders), [0, 0, 0, 17, 0, 7, 1, b'c', 1, 7, 9, 2, 3, 4, 0, 5, 6, 7, 9, 7, 0]);
    let mut header = Vec::new();
    protocol::put_change_header(&mut header, 7, 1);
    assert_eq!([&header[..], b"c"].concat(), frame(&orders[0]));
    let replies = [
        Reply::Heartbeat,
        Reply::Applied(9),
        Reply::Done,
        Reply::Checksums(Ok(vec![])),
        Reply::Change { epoch: 7, change: vec![] },
    ];
    assert_eq!(frame(&replies), [0, 0, 0, 10, 0, 1, 9, 2, 3, 0, 0, 4, 7, 0]);
}

#[test]
fn revision_1_adds_these_bytes() {
    let path = RelativePath::root;
    let orders = [
        Order::Measure,
        Order::Blocks { path: path(), blocks: vec![5] },
        Order::Keep { path: path(), blocks: vec![] },
    ];
    assert_eq!(frame(&orders), [0, 0, 0, 8, 8, 9, 0, 1, 5, 10, 0, 0]);
    let replies = [
        Reply::Room(standby::Room { bytes: 2, files: 3 }),
        Reply::Blocks(vec![Some(4), None]),
        Reply::Kept(Ok(())),
    ];
    assert_eq!(frame(&replies), [0, 0, 0, 10, 5, 2, 3, 6, 2, 1, 4, 0, 7, 0]);
}

#[test]
fn revision_2_adds_these_bytes() {
    let path = RelativePath::root;
    let at = Position { epoch: 7, number: 9 };
    let milestone = Milestone { epoch: 8, since: at, rest: vec![Region::After(path())] };
    let regions =
        vec![Region::Tree(path()), Region::Bytes(path(), 1..2), Region::Directory(path()), Region::AllNames];

    let orders = [
        Order::History,
        Order::ChangedSince(Point::Position(at)),
        Order::Include(regions),
        Order::ScanIncluded,
        Order::Pass(milestone),
    ];
    assert_eq!(
        frame(&orders)[4..],
        [11, 12, 0, 7, 9, 13, 4, 0, 0, 1, 0, 1, 2, 2, 0, 3, 14, 15, 8, 7, 9, 1, 4, 0]
    );

    let history = History { spans: vec![Span { epoch: 7, first: 1, last: 9 }], milestone: None };
    assert_eq!(frame(&[Reply::History(history), Reply::Regions(vec![])])[4..], [8, 1, 7, 1, 9, 0, 9, 0]);
}

#[test]
fn revision_3_adds_these_bytes() {
    assert_eq!(frame(&[Order::Rescue { is_last: true }, Order::Doubts])[4..], [16, 1, 17]);

    let bytes = [10, 2, 1, b'd', 1, 14, 18];
    let reply: Reply = protocol::decode(&bytes).unwrap();
    assert!(matches!(&reply, Reply::Doubt(doubt) if doubt.synced == Some(mirror::Time(7, 9))));
    assert_eq!(frame(&reply)[4..], bytes);
}
