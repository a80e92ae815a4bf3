//! Finds the ids by which two URLs differ, which may escape them in any way.

use std::borrow::Cow;
use std::ops::Range;

use percent_encoding::percent_decode;

use crate::tokens::is_in_base64;
use crate::{Direction, Table};

pub(crate) fn decoded(text: &[u8]) -> Cow<'_, [u8]> {
    percent_decode(text).into()
}

/// A part of a URL, cut at its slashes and at whatever no base64 has.
struct Segments<'a> {
    text: &'a [u8],
    ranges: Vec<Range<usize>>,
}

impl<'a> Segments<'a> {
    fn of(text: &'a [u8]) -> Self {
        let is_separator = |byte: &u8| *byte == b'/' || *byte != b'%' && !is_in_base64(*byte);

        let mut ranges = Vec::new();
        let mut start = 0;
        for segment in text.split(is_separator) {
            ranges.push(start..start + segment.len());
            start += segment.len() + 1;
        }
        Self { text, ranges }
    }

    fn each(&self) -> impl DoubleEndedIterator<Item = Cow<'a, [u8]>> {
        self.ranges.iter().map(|range| decoded(&self.text[range.clone()]))
    }

    /// The text between so many segments at the start and at the end.
    fn between(&self, before: usize, after: usize) -> Vec<u8> {
        let middle = &self.ranges[before..self.ranges.len() - after];
        let Some((first, last)) = middle.first().zip(middle.last()) else { return Vec::new() };
        decoded(&self.text[first.start..last.end]).into()
    }
}

/// The parts of a public path or query value that differ from a node's own, each with its counterpart. They are decoded.
pub(crate) fn differing_parts(
    table: &Table,
    public: &[u8],
    own: &[u8],
    shortest: usize,
) -> Vec<(Vec<u8>, Vec<u8>)> {
    // The ids that are known, such as that of a parent, are then no difference.
    let translated = table.url(Direction::ToClient, own);
    differences(&Segments::of(public), &Segments::of(&translated), shortest)
}

/// Whether a part is in a URL as the node sent it, and so includes no id that was translated.
pub(crate) fn is_part_of(url: &[u8], part: &[u8]) -> bool {
    part.is_empty() || decoded(url).windows(part.len()).any(|window| window == part)
}

/// The segments that differ, if each is long enough for an id. Otherwise all from the first difference to the
/// last, because some services leave the slashes of an id unescaped.
fn differences(public: &Segments<'_>, own: &Segments<'_>, shortest: usize) -> Vec<(Vec<u8>, Vec<u8>)> {
    let is_same = |(theirs, ours): &(Cow<'_, [u8]>, Cow<'_, [u8]>)| theirs == ours;

    let differing: Vec<_> = public.each().zip(own.each()).filter(|pair| !is_same(pair)).collect();
    let are_aligned = public.ranges.len() == own.ranges.len();
    if are_aligned && differing.iter().all(|(theirs, ours)| theirs.len().min(ours.len()) >= shortest) {
        return differing.into_iter().map(|(theirs, ours)| (theirs.into(), ours.into())).collect();
    }

    let before = public.each().zip(own.each()).take_while(is_same).count();
    let remaining = public.ranges.len().min(own.ranges.len()) - before;
    let after = public.each().rev().zip(own.each().rev()).take(remaining).take_while(is_same).count();
    vec![(public.between(before, after), own.between(before, after))]
}

/// No name says here that a text is an id, and a pair of `orders/thanks` with `account/login` would hide that the
/// nodes differ. Random bytes in base64 have equal lengths, and capitals.
pub(crate) fn are_base64_ids(theirs: &[u8], ours: &[u8], shortest: usize) -> bool {
    let mut both = theirs.iter().chain(ours);

    theirs.len() >= shortest
        && theirs.len() == ours.len()
        && both.clone().all(|byte| is_in_base64(*byte))
        && both.any(u8::is_ascii_uppercase)
}

/// Whether the translation of a node's URL has the right ids, but escapes them otherwise than the public URL does.
/// The node's id may have no character from which that could be told.
pub(crate) fn differs_in_spelling_only(public: &[u8], translated: &[u8]) -> bool {
    public != translated && decoded(public) == decoded(translated)
}
