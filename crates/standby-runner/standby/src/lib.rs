//! Who may lead a group of mirrored copies, and when an answer may leave. No I/O and no clock.
//!
//! **Every intact copy in the in-sync set has every change that the gate has let a client see.** Only such a
//! copy becomes the primary. The rules that the comments cite by number are in `docs/design/standby.md`, and
//! `tests/simulation` runs them under faults.

#![forbid(unsafe_code)]

mod amendments;
mod copy;
mod history;
mod lag;
mod machine;
mod pace;
mod record;
mod repair;
mod ring;
mod room;
mod signed;
mod slow;
pub mod status;
mod term;

pub use amendments::{Amendments, Item, OWN_HOST, Supply, public_number};
pub use copy::{CopyMarks, Halt, Integrity, Local};
pub use history::{Span, last_common_position};
pub use machine::{Gate, Keeps, Machine, Plan, RAN_WELL, Report, Resignation};
pub use pace::{Allowance, Brake, Pace, Urgency};
pub use record::{Id, Record, Setback, Signature};
pub use repair::{Dispute, Repair, Vote, vote};
pub use ring::{Entry, Position, Ring};
pub use room::{Room, may_grow};
pub use signed::{Accepted, Signed, Signer};
pub use term::{Duty, Hello, LinkId, SILENCE};
