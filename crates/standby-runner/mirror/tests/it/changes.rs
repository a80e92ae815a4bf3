//! Changes as they come from the wire.

use mirror::{Applier, Attributes, Change, Edit, Operation, RelativePath, Time, Tree};
use rustix::mount::{UnmountFlags, mount_bind, unmount};
use testkit::{Rng, TempDir, snapshot};

use crate::rig::shell;

fn path(text: &str) -> RelativePath {
    RelativePath::new(text.as_bytes()).unwrap()
}

/// Each operation, with its bytes if `other` is "o".
fn operations(other: &str) -> [(Operation<'_>, &'static [u8]); 13] {
    let (atime, mtime) = (Some(Time(4, 5)), Some(Time(6, 7)));
    let attributes = Attributes { mode: Some(0o700), uid: Some(2), gid: Some(3), atime, mtime };
    let (name, target, edit) = (b"user.a", other.as_bytes(), Operation::Edit);
    [
        (
            Operation::Create { mode: 0o100_600, umask: 1, uid: 2, gid: 3, device: 4, target },
            b"\0\x80\x83\x02\x01\x02\x03\x04\x01o",
        ),
        (Operation::Link { existing: path(other) }, b"\x01\x01o"),
        (Operation::Rename { to: path(other), flags: 2 }, b"\x02\x01o\x02"),
        (Operation::Remove, b"\x03"),
        (Operation::Purge, b"\x04"),
        (Operation::Sync { data_only: true }, b"\x05\x01"),
        (edit(Edit::Write { offset: 2, data: b"x" }), b"\x06\0\x02\x01x"),
        (edit(Edit::Resize(300)), b"\x06\x01\xac\x02"),
        (edit(Edit::Allocate { offset: 1, length: 2, mode: 3 }), b"\x06\x02\x01\x02\x03"),
        (edit(Edit::Set(attributes)), b"\x06\x03\x01\xc0\x03\x01\x02\x01\x03\x01\x08\x0a\x01\x0c\x0e"),
        (edit(Edit::SetXattr { name, value: b"v", flags: 0 }), b"\x06\x04\x06user.a\x01v\0"),
        (edit(Edit::RemoveXattr { name }), b"\x06\x05\x06user.a"),
        (edit(Edit::ClearXattrs), b"\x06\x06"),
    ]
}

#[test]
fn the_encoding_stays() {
    for (operation, bytes) in operations("o") {
        let change = Change { path: path("d/f"), time: Some(Time(-1, 2)), operation };
        let bytes = [b"\x03d/f\x01\x01\x04", bytes].concat();
        assert_eq!(change.encode(), bytes, "{change:?}");
        assert_eq!(Change::decode(&bytes).unwrap().encode(), bytes);
    }
}

#[test]
fn any_bytes_are_decoded_or_refused() {
    let corpus = TempDir::new();
    for (n, (_, bytes)) in operations("o").into_iter().enumerate() {
        corpus.write(n.to_string(), [b"\x03d/f\0", bytes].concat());
    }
    testkit::fuzz(&corpus, &[b"..", b"/", b"\xff\xff\xff\xff"], |bytes| drop(Change::decode(bytes)));
}

#[test]
fn only_plain_names_are_decoded() {
    for name in ["a", "..", "../a", "a/../..", "/a", "a/", "a//b", ".", "a\0"] {
        let field = [&[name.len() as u8], name.as_bytes()].concat();
        for (before, after) in [("", "\0\x03"), ("\x01a\0\x01", ""), ("\x01a\0\x02", "\0")] {
            let bytes = [before.as_bytes(), &field, after.as_bytes()].concat();
            assert_eq!(Change::decode(&bytes).is_ok(), name == "a", "{name}");
        }
    }
}

#[test]
fn no_change_follows_a_link_out_of_the_directory() {
    let (dir, mut rng) = (TempDir::new(), Rng::from_env());
    shell(&dir, "mkdir outside; echo secret >outside/f");
    rustix::fs::setxattr(dir.join("outside/f"), "user.a", b"", rustix::fs::XattrFlags::empty()).unwrap();
    let before = snapshot(&dir.join("outside"));
    let names = ["dir", "dir/f", "dir/new", "file", "pipe", "new", "d", "d/f"];
    for _ in 0..30 {
        shell(
            &dir,
            "rm -rf in; mkdir -p in/d; ln -s ../outside in/dir; ln -s $PWD/outside/f in/file; mkfifo in/pipe",
        );
        let mut applier = Applier::new(Tree::open(&dir.join("in")).unwrap());
        for _ in 0..60 {
            let [one, other] = [(); 2].map(|()| *rng.pick(&names));
            let operation = rng.pick(&operations(other)).0.clone();
            let _ = applier.apply(&Change { path: path(one), time: Some(Time(1, 1)), operation });
        }
        snapshot(&dir.join("outside")).assert_equals(&before);
    }
}

#[test]
fn no_change_enters_a_device_or_another_mount() {
    testkit::needs::root();
    let dir = TempDir::new();
    shell(&dir, "mkdir -p outside in/m; touch outside/f; mknod in/null c 1 3");
    let mut applier = Applier::new(Tree::open(&dir.join("in")).unwrap());
    let mut apply = |name, operation| applier.apply(&Change { path: path(name), time: None, operation });
    assert!(apply("null", Operation::Edit(Edit::Write { offset: 0, data: b"x" })).is_err());
    mount_bind(dir.join("outside"), dir.join("in/m")).unwrap();
    let purged = apply("m", Operation::Purge);
    unmount(dir.join("in/m"), UnmountFlags::DETACH).unwrap();
    assert!(purged.is_err() && dir.join("outside/f").exists());
}
