use std::collections::VecDeque;
use std::fs;
use std::sync::mpsc;

use proptest::prelude::*;
use testkit::{TempDir, eventually};

use super::*;

const LIMIT: Duration = Duration::from_secs(20);

fn content(number: u8) -> Observed {
    Observed::Content(number.into())
}

/// The result of a check that found this stamp and content.
fn read(stamp: u64, number: u8) -> CheckResult {
    CheckResult::Read(content(number), Some(Stamp::numbered(stamp)))
}

fn known(observed: Observed) -> LastRead {
    LastRead::default().then(observed)
}

/// The result of a check that found this content after it was written into the one file.
fn written(number: u8) -> CheckResult {
    CheckResult::Read(content(number), Some(Stamp::numbered(0).with_size(number.into())))
}

/// Simulates checks half a second apart. Each digit is a content, which `found` turns into a check's result; `x` is an
/// unreadable file. A reported change is applied at once. Returns each report with its check's index.
fn play(known: LastRead, looks: &str, found: fn(u8) -> CheckResult) -> Vec<(usize, String)> {
    let (mut watcher, mut known, start) = (Watcher::default(), known, Instant::now());
    let mut told = Vec::new();
    for (index, what) in looks.chars().enumerate() {
        let result = match what.to_digit(10) {
            Some(digit) => found(u8::try_from(digit).unwrap()),
            None => CheckResult::Read(Observed::Unreadable, None),
        };
        let now = start + POLL_INTERVAL * index as u32;
        if let Some(observed) = watcher.check(result, known, now) {
            assert_eq!(observed == Observed::Unreadable, what == 'x');
            known = known.then(observed);
            told.push((index, what.to_string()));
        }
    }
    told
}

#[test]
fn change_is_reported_once_stable_for_two_checks() {
    let table: &[(&str, &[(usize, &str)])] = &[
        ("1111", &[]),
        ("1122", &[(3, "2")]),
        ("11222222", &[(3, "2")]),
        ("121", &[]),
        ("12121", &[]),
        ("123456789", &[]),
        ("1233", &[(3, "3")]),
        ("123133", &[(5, "3")]),
        ("1x1", &[]),
        ("1xx", &[(2, "x")]),
        ("1xxxxx", &[(2, "x")]),
        ("1xxxx11", &[(2, "x"), (6, "1")]),
        ("1xx2x22", &[(2, "x"), (6, "2")]),
        ("12233x3344", &[(2, "2"), (4, "3"), (9, "4")]),
    ];
    for (looks, expected) in table {
        let expected: Vec<_> = expected.iter().map(|(index, what)| (*index, (*what).to_owned())).collect();
        assert_eq!(play(known(content(1)), looks, written), expected, "{looks}");
    }
    assert_eq!(
        play(LastRead::default(), "11", written),
        [(1, "1".to_owned())],
        "what nobody has read is a change"
    );
    assert_eq!(play(known(Observed::Unreadable), "xxxx", written), [], "known to be missing already");
}

#[test]
fn file_that_is_replaced_all_the_time_is_reported_at_every_second_check() {
    let replaced = |number: u8| read(number.into(), number);
    for (looks, expected) in [("123", "2:3"), ("1234567", "2:3 4:5 6:7"), ("12x34", "4:4"), ("12131", "")] {
        let told = play(known(content(1)), looks, replaced);
        let told: Vec<String> = told.iter().map(|(check, what)| format!("{check}:{what}")).collect();
        assert_eq!(told.join(" "), expected, "{looks}");
    }
}

#[test]
fn change_is_reported_once_while_it_is_being_applied() {
    let (mut watcher, known, now) = (Watcher::default(), known(content(1)), Instant::now());
    let mut check = |number: u8, known| watcher.check(read(number.into(), number), known, now);
    assert_eq!([check(2, known), check(2, known)], [None, Some(content(2))]);
    assert_eq!([check(2, known), check(2, known)], [None, None], "somebody is at it");
    let again = known.then(content(1));
    assert_eq!(
        [check(2, again), check(2, again)],
        [None, Some(content(2))],
        "what was read was something else"
    );
}

#[test]
fn a_file_is_read_until_its_stamp_can_be_trusted() {
    let (mut watcher, start) = (Watcher::default(), Instant::now());
    let (stamp, known) = (Stamp::numbered(1), known(content(1)));
    for (half_seconds, must) in [(0, true), (1, true), (3, true), (4, true), (5, false), (100, false)] {
        assert_eq!(watcher.must_read(&stamp, known), must, "{half_seconds}");
        if must {
            let now = start + POLL_INTERVAL * half_seconds;
            assert_eq!(watcher.check(read(1, 1), known, now), None);
        }
    }
    assert!(watcher.must_read(&Stamp::numbered(2), known));
    assert!(watcher.must_read(&stamp, known.then(content(2))), "something else is in force");
}

#[test]
fn a_file_that_is_replaced_behind_its_mount_is_a_change() {
    use std::os::fd::AsRawFd as _;
    let dir = TempDir::new();
    let path = dir.write("f", "1");
    let mounted = fs::File::open(&path).unwrap();
    let seen = format!("/proc/self/fd/{}", mounted.as_raw_fd());
    let (seen, mut watcher, now) = (&Source::new(seen), Watcher::default(), Instant::now());
    let mut known = known(Observed::of(&seen.read(1)));
    let mut changes = |known| (0..4).filter_map(|_| watcher.check_file(seen, 1, known, now)).next();
    assert!(changes(known).is_none());
    fs::remove_file(&path).unwrap();
    let change = changes(known).expect("the same content, without a name");
    known = known.then(Observed::of(&change.read));
    assert!(changes(known).is_none(), "reported once");
}

#[derive(Debug, Clone)]
enum Event {
    Write(u8),
    Remove,
    /// A reload that the watcher did not trigger.
    Signal,
    /// Applies the oldest reported change, unless it is stale.
    Take,
    Wait,
}

fn event() -> impl Strategy<Value = Event> {
    prop_oneof![
        2 => (0u8..3).prop_map(Event::Write),
        1 => Just(Event::Remove),
        1 => Just(Event::Signal),
        2 => Just(Event::Take),
        6 => Just(Event::Wait),
    ]
}

proptest! {
    /// Ticks are 100 ms; the file system's clock ticks every `coarse` of them.
    #[test]
    fn last_content_is_always_reported(
        events in prop::collection::vec(event(), 0..200), coarse in prop::sample::select(vec![1u64, 10, 20]),
    ) {
        let (mut watcher, start) = (Watcher::default(), Instant::now());
        let (mut current, mut stamp) = (Observed::Unreadable, 0);
        let mut known = known(current);
        // The tick at which the applied content was read.
        let mut known_at = 0;
        let mut queue = VecDeque::new();
        let quiet = std::iter::repeat_n(Event::Take, 40);
        for (tick, event) in events.into_iter().chain(quiet).enumerate() {
            match event {
                Event::Write(number) => (current, stamp) = (content(number), 1 + tick as u64 / coarse),
                Event::Remove => current = Observed::Unreadable,
                Event::Signal => (known, known_at) = (known.then(current), tick),
                Event::Take => {
                    if let Some((observed, after, at)) = queue.pop_front() && after == known.number {
                        prop_assert!(at >= known_at, "an older one in the place of a newer");
                        (known, known_at) = (known.then(observed), at);
                    }
                }
                Event::Wait => {}
            }
            if tick % 5 != 0 {
                continue;
            }
            let now = start + Duration::from_millis(100) * tick as u32;
            let numbered = Stamp::numbered(stamp);
            let result = match current {
                Observed::Unreadable => CheckResult::Read(current, None),
                _ if !watcher.must_read(&numbered, known) => CheckResult::SameStamp,
                _ => CheckResult::Read(current, Some(numbered)),
            };
            if let Some(observed) = watcher.check(result, known, now) {
                prop_assert_eq!(current, observed);
                prop_assert_ne!(known.observed, Some(observed));
                queue.push_back((observed, known.number, tick));
            }
        }
        prop_assert_eq!(known.observed, Some(current));
        prop_assert!(queue.is_empty());
    }
}

#[tokio::test]
async fn real_changes_are_handed_over_once_each() {
    let dir = TempDir::new();
    let path = dir.write("f", "one");
    let last_read = SharedLastRead::default();
    let source = Source::new(&path);
    last_read.set(Observed::of(&source.read(100)));
    let (sender, receiver) = mpsc::channel();
    let mut observed = Vec::new();
    let shared = last_read.clone();
    let watching = watch(
        source,
        last_read,
        || Interest::Changes { max_size: 100 },
        Duration::from_millis(20),
        move |change| {
            assert_eq!(change.after, shared.get().number);
            shared.set(Observed::of(&change.read));
            let text = change.read.map(|content| String::from_utf8(content.bytes).unwrap());
            sender.send(text.unwrap_or_else(|error| error.to_string())).unwrap();
        },
    );
    let watching = tokio::spawn(watching);
    let edits: &[(&dyn Fn(), &str)] = &[
        (&|| fs::write(&path, "two").unwrap(), "two"),
        (&|| fs::rename(dir.write("next", "three"), &path).unwrap(), "three"),
        (&|| fs::remove_file(&path).unwrap(), "cannot be read: No such file or directory (os error 2)"),
        (&|| fs::write(&path, "three").unwrap(), "three"),
        (
            &|| fs::write(&path, "x".repeat(101)).unwrap(),
            "has 101 bytes, more than --max-services-size allows (100)",
        ),
        (&|| fs::write(&path, "three").unwrap(), "three"),
        (
            &|| {
                // Mimic an editor that preserves the mtime and size.
                let time = fs::metadata(&path).unwrap().modified().unwrap();
                fs::write(&path, "there").unwrap();
                fs::File::options().write(true).open(&path).unwrap().set_modified(time).unwrap();
            },
            "there",
        ),
    ];
    for (edit, expected) in edits {
        edit();
        observed.push(eventually(*expected, LIMIT, async || receiver.try_recv().ok()).await);
        assert_eq!(observed.last().map(String::as_str), Some(*expected));
    }
    watching.abort();
}
