//! Deterministic simulation of the core: many nodes on a network that loses, delays, cuts and holds frames.

mod check;
mod event_queue;
mod fault_injection;
mod faults;
mod mesh;
mod single;
mod world;
