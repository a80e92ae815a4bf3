//! The client of the simulated service, and what must hold for its data.

use super::world::{DATA, DIRECTORIES, SERVICE, World, content, own_content};

impl World {
    /// The client reads and writes, if the service responds. Returns the machines that have got the write.
    pub(super) fn serve_client(&mut self) -> Vec<usize> {
        let records = self.clusters.iter().filter_map(|cluster| cluster.record.as_ref());
        let groups = records.filter(|record| record.linked.len() >= record.min_copies && !record.is_paused);
        let with_top = |number: &usize| (*number, format!("{}/data", self.machines[*number].state_dir()));

        let mut services: Vec<Vec<_>> =
            groups.map(|record| record.linked.iter().map(with_top).collect()).collect();
        for (number, machine) in self.machines.iter().enumerate() {
            if machine.has_clients && machine.units.contains(SERVICE) {
                services.push(vec![(number, String::new())]);
            }
        }
        assert!(services.len() <= 1, "the service runs twice: {services:?}");
        let Some(copies) = services.pop() else { return Vec::new() };

        for (number, top) in &copies {
            let files = &mut self.machines[*number].files;
            for path in DATA {
                let file = format!("{top}{path}");
                let expected = content(path, self.acknowledged);
                assert_eq!(
                    files.text(&file),
                    Some(&*expected),
                    "machine {number} serves wrong data in {file}"
                );
                files.write_durably(&file, &content(path, self.acknowledged + 1));
            }
        }
        self.acknowledged += 1;
        copies.into_iter().map(|(number, _)| number).collect()
    }

    pub(super) fn check_nothing_is_lost(&self) {
        for path in DATA {
            let latest = content(path, self.acknowledged);
            let is_kept =
                self.machines.iter().any(|machine| machine.is_on && machine.files.find(&latest).is_some());
            assert!(is_kept, "no machine has {latest}");
        }

        for (number, machine) in self.machines.iter().enumerate() {
            for own in DIRECTORIES.map(|directory| own_content(directory, number)) {
                assert!(machine.files.find(&own).is_some(), "{own} is gone");
            }
        }
    }
}
