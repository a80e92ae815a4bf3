//! Tests the codec and its drivers with arbitrary input.

mod fuzz;
