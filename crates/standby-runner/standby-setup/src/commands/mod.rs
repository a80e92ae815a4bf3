//! The commands of the installer, and their steps.
//!
//! | module | what it does |
//! | --- | --- |
//! | `setup`, `plan`, `switch` | begins a group; says what it will cover; moves the data under the runner |
//! | `first_start`, `put_back` | checks that the service works there; otherwise gives the plain one back |
//! | `invite`, `inviter` | lets the holder of a token in; the other end of that |
//! | `join`, `earlier`, `arrival` | adds a machine; ends its earlier membership; waits until it has the data |
//! | `backup_machine`, `from_backup` | adds and removes a backup; runs the service from one |
//! | `leave`, `departure` | takes a machine out; decides whether it may go |
//! | `recover`, `dismiss` | goes on with one machine; stops the ones that were left behind |
//! | `protect` | adds a directory, a file, a port or a unit to a running group, or takes it out; settles all findings |

pub(crate) mod arrival;
pub(crate) mod backup_machine;
pub(crate) mod departure;
pub(crate) mod dismiss;
pub(crate) mod earlier;
pub(crate) mod first_start;
pub(crate) mod from_backup;
pub(crate) mod invite;
pub(crate) mod inviter;
pub(crate) mod join;
pub(crate) mod leave;
pub(crate) mod plan;
pub(crate) mod protect;
pub(crate) mod put_back;
pub(crate) mod recover;
pub(crate) mod setup;
pub(crate) mod switch;
