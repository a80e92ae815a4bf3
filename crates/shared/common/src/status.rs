//! The checks in the JSON of `status`, which has the same form in each daemon that has it.

use serde::{Deserialize, Serialize};

/// The result of one check.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Check {
    /// Its name, which stays the same in later versions.
    pub code: String,
    /// Any that has failed makes `status` exit with 1.
    pub result: Outcome,
    /// Each thing that it has found.
    pub findings: Vec<String>,
}

/// How a check has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Outcome {
    /// It has found nothing.
    Passed,
    /// It has found something that does not by itself forbid the loss of a machine.
    Warning,
    /// The service does not work, or would not survive the loss of a machine.
    Failed,
    /// It cannot be made while an earlier check fails.
    Unknown,
}
