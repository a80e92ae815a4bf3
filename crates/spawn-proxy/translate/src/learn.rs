//! Learns which of a node's values stand for which public ones, from two answers to one write.

use bytes::Bytes;
use foldhash::{HashMap, HashSet};

use crate::place::Place;
use crate::tokens::{is_number, rewrite, tokens, words};
use crate::values::Pairing;
use crate::{Answer, Direction, Kind, Pair, Selection, Table, Values};

/// What two answers show. The pairs may explain what else differs: add them, and ask again.
#[derive(Default)]
pub struct Comparison {
    /// The pairs to add to the table.
    pub pairs: Vec<Pair>,
    /// Fields whose tokens differ too, but which are not selected.
    pub unlisted: Vec<String>,
    /// Tokens differ where no setting can select them.
    pub has_unselectable: bool,
    /// Ids differ whose items do not agree, or cannot be told apart.
    pub has_unmatched: bool,
}

/// Compares the answer that the client got with a node's `own`, as the node sent it. `request` has the parts of
/// the client's request, and `now` is in seconds since the Unix epoch.
pub fn learn(
    table: &Table,
    public: &Values,
    own: &Answer<'_>,
    request: &[&[u8]],
    selection: &Selection,
    now: u64,
) -> Comparison {
    let own = &Values::of_node(own, selection, table, !public.has_fields());
    let (mut comparison, shortest) = (Comparison::default(), selection.shortest);
    let mut candidates = candidates(table, public, own, shortest, &mut comparison);
    candidates.retain(|(_, theirs, ours)| {
        theirs != ours && table.of_public(theirs).is_none_or(|(_, own)| own != &ours[..])
    });
    if candidates.is_empty() {
        return comparison;
    }
    // A value that both nodes know, or that the client chose, was not generated. If it stands at another
    // place on this node, the node differs, and a pair would hide that or let a client redirect others.
    let (in_public, in_own) = (all_tokens(public, shortest), all_tokens(own, shortest));
    let in_request = sent(&candidates, request);
    let mut paired = HashSet::default();
    for (kind, theirs, ours) in candidates {
        let is_shared = in_own.contains(&theirs) || in_public.contains(&ours);
        let is_chosen = in_request.is_used(&theirs) || in_request.is_used(&ours);
        let owner = table.get(Direction::ToClient, &ours).and_then(|public| table.of_public(public));
        let mut bound = [table.of_public(&theirs), table.of_public(&ours), owner].into_iter().flatten();
        let is_taken = bound.any(|(other, _)| kind == Kind::Id || other == Kind::Id);
        if !is_shared && !is_chosen && !is_taken && !paired.contains(&theirs) && !paired.contains(&ours) {
            paired.extend([theirs.clone(), ours.clone()]);
            comparison.pairs.push(Pair {
                kind,
                public: Bytes::from(theirs),
                own: Bytes::from(ours),
                learnt: now,
            });
        }
    }
    comparison
}

/// A kind, a public value and the node's.
type Candidate = (Kind, Vec<u8>, Vec<u8>);

/// What stands at the same places of two answers. Notes in the `comparison` what cannot be paired.
fn candidates(
    table: &Table,
    public: &Values,
    own: &Values,
    shortest: usize,
    comparison: &mut Comparison,
) -> Vec<Candidate> {
    let (public, own) = (public.placed(own), own.placed(public));
    let (public_at, own_at) = (by_place(&public), by_place(&own));
    let in_own: HashSet<_> = own.iter().map(|(_, _, text)| table.text(Direction::ToClient, text)).collect();
    let mut candidates = Vec::new();
    for (place, pairing, theirs) in public {
        let Some(ours) = public_at[&place].and(own_at.get(&place).copied().flatten()) else {
            comparison.has_unmatched |= pairing == Pairing::Field && !in_own.contains(&theirs[..]);
            continue;
        };
        let by_token = |kind| {
            token_pairs(theirs, ours, shortest).into_iter().map(move |(theirs, ours)| (kind, theirs, ours))
        };
        match pairing {
            _ if theirs == ours => {}
            Pairing::Whole(kind) => candidates.push((kind, theirs.to_vec(), ours.to_vec())),
            Pairing::Tokens(kind) => candidates.extend(by_token(kind)),
            Pairing::Field => {
                if needs_whole(theirs, ours, shortest) {
                    candidates.push((Kind::Id, theirs.to_vec(), ours.to_vec()));
                }
                // A client may send back a part only, such as the end of an address.
                candidates.extend(by_token(Kind::Id));
            }
            Pairing::Unlisted => match String::from_utf8_lossy(theirs).rsplit_once('=') {
                Some(("", _)) | None => comparison.has_unselectable = true,
                Some((name, _)) => comparison.unlisted.push(name.to_owned()),
            },
            Pairing::ItemStart | Pairing::Evidence | Pairing::ItemEnd => {}
        }
    }
    candidates
}

/// The tokens at the same positions of two values.
fn token_pairs(theirs: &[u8], ours: &[u8], shortest: usize) -> Vec<(Vec<u8>, Vec<u8>)> {
    let mut lists = [tokens, words].into_iter().map(|find| (find(theirs, shortest), find(ours, shortest)));
    let (theirs, ours) = lists.find(|(theirs, ours)| theirs.len() == ours.len()).unwrap_or_default();
    let may_pair = |(theirs, ours): &(Vec<u8>, Vec<u8>)| match (is_number(theirs), is_number(ours)) {
        (false, false) => true,
        // A counter that differs is a divergence.
        (true, true) => false,
        // A random id can lack letters by chance: one in 280 does if it has 12 hexadecimal digits.
        _ => theirs.len() == ours.len(),
    };
    theirs.into_iter().zip(ours).filter(may_pair).collect()
}

/// The value at each place; `None` where there are several, which only their position tells apart.
fn by_place<'a>(values: &[(Place, Pairing, &'a Bytes)]) -> HashMap<Place, Option<&'a Bytes>> {
    let mut at = HashMap::default();
    for &(place, _, text) in values {
        at.entry(place).or_insert(Some(text)).take_if(|first| *first != text);
    }
    at
}

/// Whether two values differ outside their tokens, and not in digits alone, as counters and times do.
fn needs_whole(theirs: &[u8], ours: &[u8], shortest: usize) -> bool {
    let outside = |text| rewrite(text, |token| (!words(token, shortest).is_empty()).then_some(b"_"));
    let is_no_digit = |byte: &&u8| !byte.is_ascii_digit();
    !is_number(theirs)
        && !is_number(ours)
        && outside(theirs) != outside(ours)
        && theirs.iter().filter(is_no_digit).ne(ours.iter().filter(is_no_digit))
}

/// A table in which those candidates are used that the request has, in any spelling that would be translated.
fn sent(candidates: &[Candidate], request: &[&[u8]]) -> Table {
    let pair =
        |kind, value: &[u8]| Pair { kind, public: value.to_vec().into(), own: Bytes::new(), learnt: 0 };
    let values: HashMap<_, _> =
        candidates.iter().flat_map(|(kind, theirs, ours)| [(theirs, *kind), (ours, *kind)]).collect();
    let table = Table::new(values.into_iter().map(|(value, kind)| pair(kind, value)).collect());
    for part in request {
        table.text(Direction::ToNode, part);
        // The tokens within a whole id count too.
        if !table.whole_ids(Direction::ToNode).is_empty() {
            rewrite(part, |token| table.get(Direction::ToNode, token));
        }
    }
    table
}

/// All tokens, and the whole value of each field.
fn all_tokens(values: &Values, shortest: usize) -> HashSet<Vec<u8>> {
    let whole = values
        .0
        .iter()
        .filter(|(_, pairing, _)| *pairing == Pairing::Field)
        .map(|(_, _, text)| text.to_vec());
    values.0.iter().flat_map(|(_, _, text)| tokens(text, shortest)).chain(whole).collect()
}
