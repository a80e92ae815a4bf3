//! Both runners with services as they are installed, on machines that each have a live systemd and a Docker engine.

#![expect(clippy::unwrap_used, reason = "a test that meets what it did not expect has failed")]
#![expect(clippy::print_stderr, reason = "a failed test shows how far it came, and what its machines logged")]

mod administrator;
mod archive;
mod backup;
mod faults;
mod firewall;
mod floating;
mod gone;
mod machines;
mod one_machine;
mod setup;
mod standby;
mod upgrades;
mod ways_out;
mod whole_service;

/// Redis as Debian installs it, open to the network, and a second unit that depends on it.
const INSTALL_UNITS: &str = "
printf 'bind * ::*\\nrequirepass secret\\nappendonly yes\\nappendfsync always\\n' >>/etc/redis/redis.conf
cp /given/beat.service /etc/systemd/system
systemctl enable redis-server beat";

/// The same two in containers, with restart policies.
const INSTALL_PROJECT: &str = "
systemctl enable --now docker
sh /given/image.sh
install -D /given/compose.yml /srv/notes/compose.yml";
