//! Classifies field names, so that a name is compared once, when its field is added. Does no I/O.

/// The names that a proxy asks every message for.
const KNOWN: [&str; 22] = [
    "authorization",
    "connection",
    "content-length",
    "content-type",
    "cookie",
    "date",
    "expect",
    "host",
    "http2-settings",
    "keep-alive",
    "proxy-authenticate",
    "proxy-authorization",
    "proxy-connection",
    "te",
    "traceparent",
    "tracestate",
    "transfer-encoding",
    "upgrade",
    "via",
    "x-forwarded-for",
    "x-forwarded-host",
    "x-forwarded-proto",
];
/// The first class that several names share.
const SHARED: u8 = 32;

/// A number below 64 for a field name, whatever its case. A [`KNOWN`] name has its own; the others share the rest.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Class(u8);

/// The known name with one [`hash`].
#[derive(Clone, Copy)]
struct Slot {
    words: [u64; 3],
    length: usize,
    class: u8,
}

const SLOTS: [Slot; 64] = {
    let (mut slots, mut at) = ([Slot { words: [0; 3], length: usize::MAX, class: 0 }; 64], 0);
    while at < KNOWN.len() {
        let name = KNOWN[at].as_bytes();
        assert!(
            slots[hash(name)].length == usize::MAX,
            "two known names collide: change the factors of `hash`"
        );
        assert!(name.len() <= 24 && at < SHARED as usize);
        slots[hash(name)] = Slot { words: words(name), length: name.len(), class: at as u8 };
        at += 1;
    }
    slots
};

/// The factors give each known name its own value, and keep what browsers and servers usually send out of the classes
/// of the other names that spawn-proxy looks for.
#[inline(always)]
const fn hash(name: &[u8]) -> usize {
    let (Some(first), Some(last)) = (name.first(), name.last()) else { return 0 };
    (name.len() + (*first | 0x20) as usize * 53 + (*last | 0x20) as usize) % 64
}

/// All bytes of a name of up to 24 bytes, some of them twice.
#[inline(always)]
const fn words(name: &[u8]) -> [u64; 3] {
    if let (Some(first), Some(last)) = (name.first_chunk(), name.last_chunk())
        && let Some(middle) = name.split_at((name.len() - 8) / 2).1.first_chunk()
    {
        [u64::from_le_bytes(*first), u64::from_le_bytes(*middle), u64::from_le_bytes(*last)]
    } else if let (Some(first), Some(last)) = (name.first_chunk(), name.last_chunk()) {
        [u32::from_le_bytes(*first) as u64, u32::from_le_bytes(*last) as u64, 0]
    } else if let (Some(first), Some(last)) = (name.first(), name.last()) {
        [*first as u64, name[name.len() / 2] as u64, *last as u64]
    } else {
        [0; 3]
    }
}

/// Whether `name` has the [`words`] of a known name of its length, ignoring case.
#[inline(always)]
const fn matches(name: &[u8], known: &[u64; 3]) -> bool {
    // In a known name only letters have the bit 0x40, and their case is the bit below.
    const LETTER: u64 = 0x4040_4040_4040_4040;
    let own = words(name);
    own[0] | (known[0] & LETTER) >> 1 == known[0]
        && own[1] | (known[1] & LETTER) >> 1 == known[1]
        && own[2] | (known[2] & LETTER) >> 1 == known[2]
}

/// Whether this is `keep-alive`, in any case: what nearly every `Connection` says.
#[inline(always)]
pub(crate) const fn is_keep_alive(value: &[u8]) -> bool {
    const WORD: &[u8] = b"keep-alive";
    value.len() == WORD.len() && matches(value, &words(WORD))
}

impl Class {
    /// Has no loop and is always inlined, so that the compiler computes the class of a literal.
    #[inline(always)]
    pub(crate) const fn of(name: &[u8]) -> Self {
        let hash = hash(name);
        let slot = &SLOTS[hash];
        if slot.length == name.len() && matches(name, &slot.words) {
            return Self(slot.class);
        }
        Self(SHARED + hash as u8 % SHARED)
    }

    /// Its place in a set of classes.
    pub(crate) const fn bit(self) -> u64 {
        1 << self.0
    }

    /// Whether only one name has it.
    pub(crate) const fn is_exact(self) -> bool {
        self.0 < SHARED
    }
}

/// A set of field names, for fast case-insensitive lookup.
#[derive(Debug)]
pub struct Names<const N: usize> {
    names: [&'static str; N],
    pub(crate) classes: u64,
}

impl<const N: usize> Names<N> {
    /// Builds the set, at compile time if need be.
    pub const fn new(names: [&'static str; N]) -> Self {
        let (mut classes, mut at) = (0, 0);
        while at < N {
            classes |= Class::of(names[at].as_bytes()).bit();
            at += 1;
        }
        Self { names, classes }
    }

    /// Whether `name` is in the set, ignoring case.
    pub fn has(&self, name: &[u8]) -> bool {
        self.has_of(Class::of(name), || name)
    }

    #[inline(always)]
    pub(crate) fn has_of<'a>(&self, class: Class, name: impl Fn() -> &'a [u8]) -> bool {
        self.classes & class.bit() != 0 && (class.is_exact() || self.lists(name()))
    }

    #[cold]
    fn lists(&self, name: &[u8]) -> bool {
        self.names.iter().any(|known| is(name, known))
    }
}

/// Whether a field has this name, ignoring case.
#[inline]
pub fn is(own: &[u8], name: &str) -> bool {
    own.eq_ignore_ascii_case(name.as_bytes())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_known_class_is_that_of_one_name_in_any_case() {
        for name in KNOWN {
            let class = Class::of(name.as_bytes());
            assert!(class.is_exact(), "{name}");
            for (at, byte) in (0..name.len()).flat_map(|at| (0..=255).map(move |byte| (at, byte))) {
                let mut other = name.as_bytes().to_vec();
                other[at] = byte;
                assert_eq!(Class::of(&other) == class, is(&other, name), "{}", other.escape_ascii());
            }
        }
        assert!(!Class::of(b"").is_exact());
    }
}
