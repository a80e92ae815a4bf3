//! Delivery of writes to the nodes. A [`deliverer`] asks the [`schedule`] and the `gate` which write goes next.
//! An `attempt` then `send`s it, `receive`s the answer, and ends in `accepted` or `refused`.

mod accepted;
pub mod answers;
mod attempt;
pub mod dead_letters;
pub mod deliverer;
mod gate;
mod learning;
mod lockstep;

mod receive;
mod refused;
mod relay;

pub mod retry;
pub mod schedule;
mod send;
mod window;
