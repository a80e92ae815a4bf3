//! Translates the values that each copy of a service generates: ids, tokens, cookies and validators. Pure.
//!
//! Clients see one set of values, the *public* ones: those in the answer that they got. Each node has a
//! [`Table`] of public values and its own. The [`Values`] of two answers to one write show which belong
//! together ([`learn`]), and a [`Rewriter`] substitutes them, in either [`Direction`].

#![forbid(unsafe_code)]

mod content;
mod escapes;
mod headers;
mod id_list;
mod id_sums;
mod ids;
mod learn;
mod legacy;
mod location;
pub mod masking;
pub mod names;
pub mod note;
mod place;
mod rewriter;
mod sorted_ids;
mod table;
mod tokens;
mod values;
mod xml;

pub use content::Content;
pub use headers::without_validators;
pub use id_list::IdList;
pub use learn::{Comparison, learn};
pub use rewriter::Rewriter;
pub use table::{Direction, Kind, Limits, Pair, Pairs, Table, TableFull};
pub use tokens::SHORTEST_TOKEN;
pub use values::{Answer, Selection, Values, without_origin};
