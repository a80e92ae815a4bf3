use std::cell::Cell;
use std::ffi::OsStr;
use std::fs::{self, File};
use std::io::{self, Write};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::{FileExt, FileTypeExt, MetadataExt, symlink};
use std::os::unix::net::UnixListener;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{bail, ensure};
use rustix::fs::{CWD, Mode, XattrFlags};

use super::{Sender, receive};
use crate::directory::listing::{self, Listed};
use crate::scratch::{Scratch, mode, set_mode, set_modified, write};

const BLOCK: usize = 64 << 10;
const LONG_AGO: Duration = Duration::new(1_000_000_000, 123_456_789);

struct Pair {
    source: PathBuf,
    target: PathBuf,
    sender: Sender,
    _scratch: Scratch,
}

impl Pair {
    fn new() -> Self {
        let scratch = Scratch::new();
        let source = scratch.directory("source");
        let target = scratch.directory("target");

        Self { sender: Sender::new(source.clone(), target.clone()), source, target, _scratch: scratch }
    }

    fn first_archive(&mut self) -> Vec<u8> {
        let mut archive = Vec::new();
        self.sender.first_pass(&mut archive).unwrap();
        archive
    }

    fn receive(&self, archive: &[u8], is_last_pass: bool) -> Result<(), String> {
        receive(archive, &self.target, is_last_pass, |_| Ok(())).map_err(|error| format!("{error:#}"))
    }

    fn first_pass(&mut self) {
        let archive = self.first_archive();
        self.receive(&archive, false).unwrap();
    }

    /// `meddle` sees each piece of the archive as it is written.
    fn first_pass_beside(&mut self, meddle: impl FnMut(&[u8])) {
        let mut out = Watched { archive: Vec::new(), meddle };
        self.sender.first_pass(&mut out).unwrap();
        self.receive(&out.archive, false).unwrap();
    }

    /// Asserts that the target then equals the source, and returns the size of the archive.
    fn last_pass(&mut self) -> usize {
        let mut archive = Vec::new();
        self.sender.last_pass(&mut archive, || Ok(())).unwrap();
        self.receive(&archive, true).unwrap();

        assert_eq!(describe(&self.target), describe(&self.source));
        archive.len()
    }

    fn both_passes(&mut self) {
        self.first_pass();
        self.last_pass();
    }

    fn copied(&self, name: impl AsRef<Path>) -> String {
        fs::read_to_string(self.target.join(name)).unwrap()
    }
}

struct Watched<F> {
    archive: Vec<u8>,
    meddle: F,
}

impl<F: FnMut(&[u8])> Write for Watched<F> {
    fn write(&mut self, piece: &[u8]) -> io::Result<usize> {
        (self.meddle)(piece);
        self.archive.write(piece)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// One line for each entry, with all that a copy keeps.
fn describe(root: &Path) -> Vec<String> {
    let describe_entry = |Listed { path, metadata }: &Listed| {
        if metadata.is_symlink() {
            return format!("{path:?} -> {:?}", fs::read_link(root.join(path)).unwrap());
        }

        let content = metadata.is_file().then(|| blake3::hash(&fs::read(root.join(path)).unwrap()));
        let modified = metadata.modified().unwrap();
        format!("{path:?} {:o} {} {modified:?} {content:?}", metadata.mode(), metadata.nlink())
    };

    let entries = listing::all(root).unwrap();
    entries.iter().filter(|entry| !entry.metadata.file_type().is_socket()).map(describe_entry).collect()
}

fn names(root: &Path) -> Vec<String> {
    listing::all(root).unwrap().iter().map(|entry| entry.path.display().to_string()).collect()
}

/// A block for each byte, filled with it.
fn blocks(fillings: &[u8]) -> Vec<u8> {
    fillings.iter().flat_map(|filling| vec![*filling; BLOCK]).collect()
}

fn overwrite(path: &Path, offset: usize, content: &[u8]) {
    File::options().write(true).open(path).unwrap().write_all_at(content, offset as u64).unwrap();
}

fn inode(path: PathBuf) -> u64 {
    path.metadata().unwrap().ino()
}

#[test]
fn a_copy_has_the_contents_modes_and_times() {
    let mut pair = Pair::new();
    write(pair.source.join("deep/er/file"), "content");
    write(pair.source.join("empty"), "");
    write(pair.source.join("large"), blocks(b"abcdefghijklmnopqrstuvwxyz"));
    fs::create_dir(pair.source.join("hollow")).unwrap();
    rustix::fs::mkfifoat(CWD, pair.source.join("pipe"), Mode::RUSR).unwrap();

    set_mode(pair.source.join("empty"), 0o4750);
    set_mode(&pair.source, 0o710);
    set_modified(pair.source.join("deep/er/file"), LONG_AGO);
    set_modified(pair.source.join("deep"), LONG_AGO);
    pair.both_passes();

    assert_eq!(names(&pair.target), ["deep", "deep/er", "deep/er/file", "empty", "hollow", "large", "pipe"]);
    assert_eq!(pair.copied("deep/er/file"), "content");
    assert_eq!(mode(pair.target.join("empty")), 0o4750);
    assert_eq!(mode(&pair.target), 0o710);
    assert_eq!(pair.target.join("deep").metadata().unwrap().mtime_nsec(), 123_456_789);
}

#[test]
fn the_record_lost_and_found_and_sockets_stay_behind() {
    let mut pair = Pair::new();
    write(pair.source.join(".spawn/record"), "own");
    write(pair.source.join("lost+found/#12"), "debris");
    write(pair.source.join("deep/lost+found"), "data");
    let _socket = UnixListener::bind(pair.source.join("socket")).unwrap();
    pair.both_passes();

    assert_eq!(fs::read_dir(&pair.target).unwrap().count(), 1);
    assert_eq!(pair.copied("deep/lost+found"), "data");
}

#[test]
fn files_may_grow_and_shrink_between_the_passes() {
    let mut pair = Pair::new();
    let lengths = [0, 1, BLOCK - 1, BLOCK, BLOCK + 1, 3 * BLOCK];
    let changes = || lengths.iter().flat_map(|before| lengths.map(|after| (*before, after)));

    for (before, after) in changes() {
        write(pair.source.join(format!("{before} to {after}")), vec![b'x'; before]);
    }
    pair.first_pass();

    for (before, after) in changes() {
        write(pair.source.join(format!("{before} to {after}")), vec![b'x'; after]);
    }
    pair.last_pass();

    assert_eq!(pair.copied("196608 to 1"), "x");
    assert_eq!(pair.copied("1 to 65537").len(), 65537);
}

#[test]
fn a_change_in_place_is_found_despite_the_same_size_and_time_and_costs_one_block() {
    let mut pair = Pair::new();
    let database = pair.source.join("database");
    write(&database, blocks(b"abcdefghijklmnopqrst"));
    write(pair.source.join("untouched"), blocks(b"uv"));
    set_modified(&database, LONG_AGO);

    // Only of a file that has been at rest does the sender trust the times.
    std::thread::sleep(Duration::from_millis(3100));
    pair.first_pass();

    overwrite(&database, 17 * BLOCK, b"changed");
    set_modified(&database, LONG_AGO);
    let sent = pair.last_pass();

    assert!(pair.copied("database").contains("qchangedr"));
    assert_eq!(sent / BLOCK, 1);
}

#[test]
fn zeros_are_sent_only_where_they_replace_something() {
    let mut pair = Pair::new();
    write(pair.source.join("sparse"), blocks(b"\0a\0\0b\0"));

    let archive = pair.first_archive();
    assert_eq!(archive.len() / BLOCK, 2);
    pair.receive(&archive, false).unwrap();

    write(pair.source.join("sparse"), blocks(b"\0\0\0\0b\0\0\0"));
    assert_eq!(pair.last_pass() / BLOCK, 1);
}

#[test]
fn entries_may_go_or_change_their_kind_between_the_passes() {
    let mut pair = Pair::new();
    let source = pair.source.clone();
    for name in ["gone", "gone-tree/deep/file", "to-directory", "to-file/inner", "to-link/inner", "old-name"]
    {
        write(source.join(name), "old");
    }
    pair.first_pass();

    for name in ["gone", "gone-tree", "to-directory", "to-file", "to-link"] {
        listing::remove(&source.join(name)).unwrap();
    }
    write(source.join("to-directory/inner"), "new");
    write(source.join("to-file"), "new");
    symlink("to-directory", source.join("to-link")).unwrap();
    fs::rename(source.join("old-name"), source.join("new-name")).unwrap();
    pair.last_pass();

    assert_eq!(names(&pair.target), ["new-name", "to-directory", "to-directory/inner", "to-file", "to-link"]);
    assert_eq!(pair.copied("to-link/inner"), "new");
}

#[test]
fn entries_may_go_or_change_their_kind_during_the_first_pass() {
    let mut pair = Pair::new();
    let source = pair.source.clone();
    for name in ["gone", "to-directory", "to-file/inner"] {
        write(source.join(name), "old");
    }

    pair.first_pass_beside(|_| {
        if fs::remove_file(source.join("gone")).is_ok() {
            listing::remove(&source.join("to-directory")).unwrap();
            listing::remove(&source.join("to-file")).unwrap();
            write(source.join("to-directory/inner"), "new");
            write(source.join("to-file"), "new");
        }
    });
    pair.last_pass();

    assert_eq!(names(&pair.target), ["to-directory", "to-directory/inner", "to-file"]);
}

#[test]
fn a_file_may_be_truncated_and_rewritten_while_it_is_read() {
    let mut pair = Pair::new();
    let journal = pair.source.join("journal");
    write(&journal, blocks(b"abc"));

    let mut is_truncated = false;
    pair.first_pass_beside(|piece| {
        if !is_truncated {
            write(&journal, "short");
            is_truncated = true;
        } else if piece == b"short" {
            overwrite(&journal, piece.len(), &blocks(b"bc"));
        }
    });
    assert_eq!(journal.metadata().unwrap().len(), 131_077);

    write(&journal, blocks(b"abc"));
    pair.last_pass();
}

#[test]
fn names_may_be_long_and_need_not_be_text() {
    let mut pair = Pair::new();
    let odd_names: [Vec<u8>; 6] = [
        b"caf\xe9 \n\\".into(),
        vec![b'n'; 255],
        vec![0xff; 255],
        "€".repeat(80).into(),
        [&[b'd'; 97][..], b"/..hidden"].concat(),
        [&b"deep/"[..]; 100].concat().into_iter().chain(*b"file").collect(),
    ];
    let odd_names = odd_names.each_ref().map(|name| OsStr::from_bytes(name));

    for (index, name) in odd_names.iter().enumerate() {
        write(pair.source.join(name), "content");
        write(pair.source.join("gone").join(name), "content");
        symlink(name, pair.source.join(format!("soft {index}"))).unwrap();
        fs::hard_link(pair.source.join(name), pair.source.join(format!("hard {index}"))).unwrap();
    }
    pair.first_pass();

    listing::remove(&pair.source.join("gone")).unwrap();
    pair.last_pass();

    assert_eq!(odd_names.map(|name| pair.copied(name)), ["content"; 6]);
}

#[test]
fn hard_links_may_be_made_and_broken_between_the_passes() {
    let mut pair = Pair::new();
    let source = pair.source.clone();
    for name in ["a", "c", "f", "g"] {
        write(source.join(name), name);
    }
    fs::hard_link(source.join("a"), source.join("b")).unwrap();
    pair.first_pass();

    fs::remove_file(source.join("a")).unwrap();
    write(source.join("a"), "apart");
    fs::hard_link(source.join("f"), source.join("e")).unwrap();
    fs::remove_file(source.join("g")).unwrap();
    fs::hard_link(source.join("c"), source.join("g")).unwrap();
    pair.last_pass();

    assert_eq!(["a", "b", "e", "g"].map(|name| pair.copied(name)), ["apart", "a", "f", "c"]);
    assert_eq!(inode(pair.target.join("e")), inode(pair.target.join("f")));
    assert_eq!(inode(pair.target.join("g")), inode(pair.target.join("c")));
}

#[test]
fn symbolic_links_within_the_directory_keep_their_text() {
    let mut pair = Pair::new();
    write(pair.source.join("deep/file"), "content");
    symlink("../deep/./file", pair.source.join("deep/around")).unwrap();
    symlink("nothing", pair.source.join("dangling")).unwrap();
    symlink(pair.target.join("deep/file"), pair.source.join("absolute")).unwrap();
    pair.both_passes();

    assert_eq!(pair.copied("absolute"), "content");
    assert_eq!(fs::read_link(pair.target.join("deep/around")).unwrap().as_os_str(), "../deep/./file");
}

#[test]
fn a_link_that_leaves_the_directory_fails_the_first_pass() {
    for outside in ["../../other", "a/../../../other", "/other"] {
        let mut pair = Pair::new();
        fs::create_dir(pair.source.join("deep")).unwrap();
        symlink(outside, pair.source.join("deep/link")).unwrap();

        let mut archive = Vec::new();
        pair.sender.first_pass(&mut archive).unwrap_err();

        let error = pair.receive(&archive, false).unwrap_err();
        assert!(error.contains(&format!("deep/link: it is a link to {outside},")), "{error}");
    }
}

#[test]
fn read_only_files_and_directories_may_change_between_the_passes() {
    let mut pair = Pair::new();
    let sealed = pair.source.join("sealed");
    let fill = |content| {
        listing::remove(&sealed).unwrap();
        write(sealed.join("file"), content);
        write(sealed.join(content), content);
        set_mode(sealed.join("file"), 0o400);
        set_mode(&sealed, 0o500);
    };

    fill("old");
    pair.first_pass();
    fill("new");
    pair.last_pass();

    assert_eq!(names(&pair.target), ["sealed", "sealed/file", "sealed/new"]);
    assert_eq!(pair.copied("sealed/file"), "new");
    assert_eq!(mode(pair.target.join("sealed")), 0o500);
}

#[test]
fn extended_attributes_are_those_of_the_last_pass() {
    let mut pair = Pair::new();
    let file = pair.source.join("file");
    write(&file, "content");

    let set = |name: &str, value: &[u8]| rustix::fs::setxattr(&file, name, value, XattrFlags::empty());
    if set("user.gone", b"old") == Err(rustix::io::Errno::NOTSUP) {
        return;
    }
    pair.first_pass();

    rustix::fs::removexattr(&file, "user.gone").unwrap();
    set("user.type", b"text\n").unwrap();
    pair.last_pass();

    let get = |name: &str| {
        let mut value = [0; 16];
        let length = rustix::fs::getxattr(pair.target.join("file"), name, &mut value[..]).ok()?;
        Some(value[..length].to_vec())
    };
    assert_eq!(get("user.type"), Some(b"text\n".to_vec()));
    assert_eq!(get("user.gone"), None);
}

#[test]
fn an_archive_that_is_cut_anywhere_before_its_end_is_refused() {
    let mut pair = Pair::new();
    write(pair.source.join("deep/file"), [b'x'; 2000]);
    let archive = pair.first_archive();

    // Two blocks of zeros follow the last entry.
    let complete = archive.len() - 1024;
    let accepted = (0..=complete).step_by(128).filter(|cut| pair.receive(&archive[..*cut], false).is_ok());

    assert_eq!(accepted.collect::<Vec<_>>(), [complete]);
}

#[test]
fn a_source_that_starts_during_the_last_pass_spoils_the_copy() {
    let mut pair = Pair::new();
    write(pair.source.join("file"), "content");
    pair.first_pass();

    let has_started = Cell::new(false);
    let confirm = || {
        ensure!(!has_started.replace(true), "it runs again");
        Ok(())
    };
    let mut archive = Vec::new();
    pair.sender.last_pass(&mut archive, confirm).unwrap_err();

    assert_eq!(pair.receive(&archive, true).unwrap_err(), "the source says: it runs again");
}

#[test]
fn the_target_can_refuse_by_size_before_anything_is_written() {
    let mut pair = Pair::new();
    write(pair.source.join("file"), blocks(b"abcd"));
    let archive = pair.first_archive();

    let refuse = |bytes| bail!("no room for {} blocks", bytes / BLOCK as u64);
    let error = receive(&archive[..], &pair.target, false, refuse).unwrap_err();

    assert_eq!(error.to_string(), "no room for 4 blocks");
    assert_eq!(names(&pair.target), [""; 0]);
}
