//! Learns which of a node's values stand for which public ones, from two answers to one write.

use bytes::Bytes;
use foldhash::{HashMap, HashSet};

use crate::tokens::tokens;
use crate::values::Pairing;
use crate::{Direction, Kind, Pair, Table, Values};

/// What two answers show.
#[derive(Default)]
pub struct Lesson {
    /// The pairs to add to the table.
    pub pairs: Vec<Pair>,
    /// Fields whose tokens differ too, but which are not selected.
    pub unlisted: Vec<String>,
}

/// Compares the answer that the client got with a node's `own`, as the node sent it. `request` has the parts of
/// the client's request, `shortest` is that of the [`Selection`](crate::Selection), and `now` is in seconds
/// since the Unix epoch.
pub fn learn(
    table: &Table,
    public: &Values,
    own: &Values,
    request: &[&[u8]],
    shortest: usize,
    now: u64,
) -> Lesson {
    let own_at: HashMap<_, _> = own.0.iter().map(|(place, _, text)| (*place, text)).collect();
    let mut lesson = Lesson::default();
    let mut candidates: Vec<(Kind, Vec<u8>, Vec<u8>)> = Vec::new();
    for (place, pairing, theirs) in &public.0 {
        let Some(ours) = own_at.get(place).filter(|ours| **ours != theirs) else { continue };
        match *pairing {
            Pairing::Whole(kind) => candidates.push((kind, theirs.to_vec(), ours.to_vec())),
            Pairing::Tokens(kind) => {
                let (theirs, ours) = (tokens(theirs, shortest), tokens(ours, shortest));
                if theirs.len() == ours.len() {
                    candidates
                        .extend(theirs.into_iter().zip(ours).map(|(theirs, ours)| (kind, theirs, ours)));
                }
            }
            Pairing::Unlisted => {
                let name = String::from_utf8_lossy(theirs);
                lesson.unlisted.extend(name.rsplit_once('=').map(|(name, _)| name.to_owned()));
            }
        }
    }
    candidates.retain(|(_, theirs, ours)| {
        theirs != ours && table.of_public(theirs).is_none_or(|pair| pair.own != *ours)
    });
    if candidates.is_empty() {
        return lesson;
    }
    // A value that both nodes know, or that the client chose, was not invented. If it stands at another
    // place on this node, the node differs, and a pair would hide that or let a client redirect others.
    let (in_public, in_own) = (all_tokens(public, shortest), all_tokens(own, shortest));
    let in_request: HashSet<Vec<u8>> = request.iter().flat_map(|part| tokens(part, shortest)).collect();
    let mut paired = HashSet::default();
    for (kind, theirs, ours) in candidates {
        let is_shared = in_own.contains(&theirs) || in_public.contains(&ours);
        let is_chosen = in_request.contains(&theirs) || in_request.contains(&ours);
        let owner = table.get(Direction::ToClient, &ours).and_then(|public| table.of_public(public));
        let mut bound = [table.of_public(&theirs), table.of_public(&ours), owner].into_iter().flatten();
        let is_taken = bound.any(|pair| kind == Kind::Id || pair.kind == Kind::Id);
        if !is_shared && !is_chosen && !is_taken && !paired.contains(&theirs) && !paired.contains(&ours) {
            paired.extend([theirs.clone(), ours.clone()]);
            lesson.pairs.push(Pair {
                kind,
                public: Bytes::from(theirs),
                own: Bytes::from(ours),
                learnt: now,
            });
        }
    }
    lesson
}

fn all_tokens(values: &Values, shortest: usize) -> HashSet<Vec<u8>> {
    values.0.iter().flat_map(|(_, _, text)| tokens(text, shortest)).collect()
}
