//! Shows the operator how a machine is about to be changed.

use service_needs::REPLACED_FILES;

use crate::host::Host;
use crate::offer::compatibility::Comparison;

impl Comparison {
    /// `inviter` names the machine that this one is made equal to.
    pub(crate) fn show(&self, host: &Host, inviter: &str) {
        let Self { files, renamed, accounts, kept_for_containers, restarted_units, additions, differences } =
            self;

        host.say_list(
            &format!("These files are copied from {inviter}. What they replace is kept in {REPLACED_FILES}:"),
            files.iter().map(|file| file.display()),
        );
        host.say_list(
            "These directories are in the way of those files, and are renamed to end in `.replaced` and a \
             number:",
            renamed.iter().map(|directory| directory.display()),
        );
        host.say_list(&format!("The owners of the service's files must be as on {inviter}, so:"), accounts);
        host.say_list(
            "The files in these keep the old ids, since a container has them mounted. If they are this machine's own, \
             change their owners yourself:",
            kept_for_containers.iter().map(|directory| directory.display()),
        );
        host.say_list(
            "These units run as one of those accounts, and are stopped meanwhile:",
            restarted_units,
        );
        host.say_list("These are created:", additions);
        host.say_list(
            "These are not mirrored, so the service would change with them in a failover:",
            differences,
        );
    }
}
