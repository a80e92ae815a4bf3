//! Ring tests: recorded rankings, general properties, and the documented bounds.

mod keyrouter02;
mod ring_properties;
mod ring_quality;
mod spread;
#[path = "../support/mod.rs"]
mod support;
