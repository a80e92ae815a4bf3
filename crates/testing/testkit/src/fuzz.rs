//! Runs the fuzz targets' checks as ordinary tests.

use std::panic::catch_unwind;
use std::path::{Path, PathBuf};

use crate::{Rng, seed};

/// Runs `check` on each file in `corpus`, then on 10,000 mutations determined by SEED. `pieces` is a
/// dictionary of tokens to insert. On failure, the panic shows the input.
pub fn fuzz(corpus: &Path, pieces: &[&[u8]], check: fn(&[u8])) {
    let mut rng = Rng::new(seed());
    let mut files: Vec<PathBuf> =
        std::fs::read_dir(corpus).expect("a corpus").map(|entry| entry.expect("an entry").path()).collect();
    files.sort();
    let corpus: Vec<Vec<u8>> =
        files.iter().map(|file| std::fs::read(file).expect("a readable file")).collect();
    assert!(corpus.len() >= 4, "a corpus of {} files", corpus.len());
    corpus.iter().for_each(|data| check(data));
    for _ in 0..10_000 {
        let (mut data, other) = (rng.pick(&corpus).clone(), rng.pick(&corpus).clone());
        for _ in 0..=rng.within(0..6) {
            mutate(&mut data, &other, pieces, &mut rng);
        }
        catch_unwind(|| check(&data)).unwrap_or_else(|_| panic!("failed on b\"{}\"", data.escape_ascii()));
    }
}

fn mutate(data: &mut Vec<u8>, other: &[u8], pieces: &[&[u8]], rng: &mut Rng) {
    let at = rng.within(0..data.len() as u64 + 1) as usize;
    let end = (at + rng.within(0..9) as usize).min(data.len());
    match rng.within(0..5) {
        0 => drop(data.drain(at..end)),
        1 => drop(data.splice(at..at, rng.pick(pieces).iter().copied())),
        2 => drop(data.splice(at..end, other.iter().copied().skip(end).take(20))),
        3 => drop(data.splice(at..at, data[at..end].to_vec())),
        _ => {
            if let Some(byte) = data.get_mut(at) {
                *byte ^= 1 << rng.within(0..8);
            }
        }
    }
}
