//! Delivery of writes to the nodes. A [`deliverer`] asks the [`schedule`] and the state machine which write goes next.
//! An `attempt` then `send`s it, `receive`s the answer, and ends in `accepted` or `failed`.

mod accepted;
pub mod answers;
mod attempt;
mod baton;
pub mod dead_letters;
pub mod deliverer;
mod failed;
mod learning;
mod lockstep;
mod receive;
mod relay;
pub mod retry;
pub mod schedule;
mod send;
mod window;
