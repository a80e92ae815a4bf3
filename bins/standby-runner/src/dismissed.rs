//! The notice that a recovered machine leaves in place of its old group's record.

use std::net::IpAddr;

use serde::{Deserialize, Serialize};
use serde_json::Value;
use standby::{Id, Record};

const FIELD: &str = "dismissed";
const MAY_HAVE_MORE: &str = "; but that machine was not in sync, so this copy may have writes that the service now \
                             lacks: to go on from this one instead, stop the runner there, and run \
                             `standby-runner recover` here";

#[derive(Debug, thiserror::Error, Serialize, Deserialize)]
#[error("{}", self.message())]
pub(crate) struct Dismissed {
    recovered_on: IpAddr,
    was_in_sync: bool,
    /// That machine runs the plain service again, which has never worked in this group.
    #[serde(default)]
    is_put_back: bool,
}

impl Dismissed {
    pub(crate) fn put_back_on(founder: IpAddr) -> Self {
        Self { recovered_on: founder, was_in_sync: true, is_put_back: true }
    }

    fn message(&self) -> String {
        let machine = self.recovered_on;
        if self.is_put_back {
            return format!(
                "the service did not work under the runner, and was put back on {machine}: read why with \
                 `journalctl -u 'standby-runner-invite-*'` there, and run `standby-runner leave --force` on each machine"
            );
        }
        format!(
            "the group was recovered on {machine} without this machine, whose copy is untouched: run \
             `standby-runner token` there, and here the line that it prints, with --replace and this machine's address{}",
            if self.was_in_sync { "" } else { MAY_HAVE_MORE }
        )
    }

    /// `None` if an operator has removed the recovered machine from this group, over which it then has no say.
    pub(crate) fn of(record: &Record, old_address: &str, recovered_on: IpAddr) -> Option<Self> {
        let is_listed = record.copies.values().any(|address| address == old_address);
        is_listed.then(|| Self {
            recovered_on,
            was_in_sync: record.is_in_sync_at(old_address),
            is_put_back: false,
        })
    }

    /// To older versions, this looks like the record of another group, at which their runners stop too.
    pub(crate) fn as_record(&self) -> serde_json::Result<Value> {
        let mut json = serde_json::to_value(Record::new(Id(0), Id(0), 1))?;
        json[FIELD] = serde_json::to_value(self)?;
        Ok(json)
    }

    pub(crate) fn find_in(record: &Value) -> Option<Self> {
        Self::deserialize(record.get(FIELD)?).ok()
    }
}

#[cfg(test)]
mod tests {
    use standby::{CopyMarks, Halt};

    use super::*;

    /// What is left in the store of a group in which `a` is in sync, and `b` is not.
    fn after_recovery_of(address: &str) -> Option<Value> {
        let copies = [(Id(1), "a".to_owned()), (Id(2), "b".to_owned())].into();
        let record = Record { copies, ..Record::new(Id(7), Id(1), 1) };
        Some(Dismissed::of(&record, address, "10.0.0.3".parse().unwrap())?.as_record().unwrap())
    }

    #[test]
    fn an_outdated_machine_says_so_and_a_removed_one_stops_nobody() {
        let message = |address| Dismissed::find_in(&after_recovery_of(address).unwrap()).unwrap().to_string();

        assert!(message("a").contains("recovered on 10.0.0.3") && !message("a").contains("not in sync"));
        assert!(message("b").contains("not in sync"));
        assert_eq!(after_recovery_of("c"), None);
    }

    #[test]
    fn runners_that_do_not_know_the_notice_stop_too() {
        let record: Record = serde_json::from_str(&after_recovery_of("a").unwrap().to_string()).unwrap();
        let marks = CopyMarks { group: Some(Id(7)), ..CopyMarks::new(Id(1)) };

        assert_eq!(marks.objection(Some(&record)), Some(Halt::OtherGroup));
    }
}
