//! A healthy group, for the tests of decisions.

use serde_json::json;
use standby::{Id, Record};

use super::group::Survey;
use crate::protocol::{Details, ServiceDetails, ServiceState};

/// Three machines, after a change to them. The first is the primary.
pub(crate) fn survey_after(change: impl FnOnce(&mut [Details; 3])) -> Survey {
    let mut machines = [0, 1, 2].map(|n| {
        let standbys = [1, 2].map(|n| json!({ "copy": n, "address": "", "in_sync": true }));
        let state = if n == 0 { ServiceState::Working } else { ServiceState::Stopped };
        let service = ServiceDetails { state, is_steady: true, ..ServiceDetails::default() };
        serde_json::from_value::<Details>(json!({
            "address": format!("m{n}:1"), "copy": n, "epoch": 1, "counter": 1, "leads": n == 0,
            "contends": true, "stranded": false, "local": { "integrity": "intact", "has_room": true },
            "advertises": format!("m{n}:1"), "disk_stalls": false, "uplink_is_lost": false,
            "service": service, "service_runs": n == 0, "service_refuses": false, "standbys_are_full": false,
            "verified_bytes": 0, "store": "", "unreached": [], "backups": [], "address_troubles": [],
            "reaches_store": true, "problems": [], "standbys": standbys,
        }))
        .unwrap()
    });
    change(&mut machines);
    let machines = machines.map(|machine| (machine.address.clone(), Ok(machine))).into();
    let record = Record { counter: 1, ..Record::new(Id(9), Id(0), 2) };
    Survey { record, machines, late_inspections: Default::default() }
}
