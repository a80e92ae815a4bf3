//! Seeded, reproducible randomness.

use std::ops::Range;

use rand::{RngExt, SeedableRng, rngs::StdRng};

/// The seed of this run: the environment's `SEED`, which `scripts/test` derives from the commit, or else a fresh one.
/// Printed either way, so that a failure can be replayed with `SEED=N`.
#[expect(clippy::print_stderr, reason = "the seed has to be in the output of a failed test")]
pub fn seed() -> u64 {
    let given = number_in("SEED");
    let seed = given.unwrap_or_else(|| rand::rng().random_range(0..1_000_000_000));
    eprintln!("SEED={seed}");
    seed
}

/// The seeds of a simulation's histories, counted up from [`seed()`]. `MUSTER_HISTORIES` replaces `count`, so
/// `SEED=N MUSTER_HISTORIES=1` replays one history.
pub fn seeds(count: u64) -> Range<u64> {
    let count = number_in("MUSTER_HISTORIES").unwrap_or(count);
    assert!(count > 0, "a simulation needs at least one history");

    let first = seed();
    first..first + count
}

fn number_in(variable: &str) -> Option<u64> {
    let text = std::env::var(variable).ok()?;
    Some(text.parse().unwrap_or_else(|_| panic!("{variable} must be a whole number, and is '{text}'")))
}

/// A seeded random number generator.
#[derive(Debug)]
pub struct Rng(StdRng);

impl Rng {
    /// A generator with this seed.
    pub fn new(seed: u64) -> Self {
        Self(StdRng::seed_from_u64(seed))
    }

    /// A generator seeded with [`seed()`].
    pub fn from_env() -> Self {
        Self::new(seed())
    }

    /// A random `u64`.
    pub fn number(&mut self) -> u64 {
        self.0.random()
    }

    /// A random number in `range`.
    pub fn within(&mut self, range: Range<u64>) -> u64 {
        self.0.random_range(range)
    }

    /// True in `percent` of 100 cases.
    pub fn percent(&mut self, percent: u64) -> bool {
        self.within(0..100) < percent
    }

    /// A random element. Panics on an empty slice.
    pub fn pick<'a, T>(&mut self, among: &'a [T]) -> &'a T {
        &among[self.0.random_range(0..among.len())]
    }

    /// A short, possibly empty string of characters that are special to a shell, systemd, nginx, HAProxy,
    /// TOML or a terminal.
    pub fn text(&mut self) -> String {
        const PIECES: &str = "a 0 x41 n é 日 \t \n \r \u{1b} \u{7f} \u{85} \u{9b} \u{2028} \u{202e} \u{2067} \u{feff} \" ' \\ $ ${HOME} \
                              $(id) ` %n %[src] * ? ~ ; # & | < ( ! - = , { } /";
        let pieces: Vec<&str> = PIECES.split(' ').chain([" "]).collect();
        (0..self.within(0..9)).map(|_| *self.pick(&pieces)).collect()
    }

    /// `length` random bytes.
    pub fn bytes(&mut self, length: usize) -> Vec<u8> {
        let mut bytes = vec![0; length];
        self.0.fill(&mut bytes[..]);
        bytes
    }

    /// Derives an independent generator, for another task.
    pub fn fork(&mut self) -> Self {
        Self::new(self.number())
    }
}
