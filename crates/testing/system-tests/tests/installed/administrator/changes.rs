//! What an administrator does to a server with nginx, with no thought of the other machines.

use testkit::Rng;

/// Debian's default site takes further locations from a directory, and apt has a repository that all machines share.
/// The unit also reads the passwords, as a service with logins does, and ann has a file among its own.
pub(super) const PREPARE_EACH: &str = "
mkdir /etc/nginx/locations
sed -i 's|^\tserver_name _;|include /etc/nginx/locations/*;|' /etc/nginx/sites-available/default
echo 'deb [trusted=yes] file:/beats/packages ./' >/etc/apt/sources.list
useradd --uid 1000 ann; install --owner ann /dev/null /etc/nginx/of-ann
mkdir /etc/systemd/system/nginx.service.d
printf '[Service]\\nExecStartPre=sh -c \"sleep 0.1 </etc/shadow\"\\n' >/etc/systemd/system/nginx.service.d/logins.conf
systemctl daemon-reload; systemctl restart nginx";
pub(super) const OFFER_PACKAGES: &str = "cp -r /root/packages /beats && chmod -R a+rX /beats && cd /beats/packages && apt-ftparchive packages . >Packages";

const REPEATED: usize = 3;

pub(super) struct Change {
    /// A later change of the same subject outdates this one.
    pub(super) subject: String,
    pub(super) commands: String,
    /// It is made on a standby, in the belief that this is the primary.
    pub(super) is_misplaced: bool,
    /// Succeeds on a primary on which the change is in force.
    pub(super) probe: String,
}

/// Its argument is higher than that of every earlier change.
pub(super) type Kind = fn(u64) -> Change;

const KINDS: [Kind; 19] = [
    site_with_a_log,
    setting,
    module,
    certificate,
    drop_in,
    listed_folder,
    account,
    upgrade,
    removal,
    socket_in_run,
    host_name,
    timer,
    cron_job,
    password,
    time_zone,
    authority,
    deploy,
    closed_port,
    closed_loopback,
];

/// These are also made on a standby.
const MISPLACED: [Kind; 7] = [
    |number| misplaced(page(number)),
    |number| misplaced(timer(number)),
    |number| misplaced(cron_job(number)),
    |number| misplaced(password(number)),
    |number| misplaced(time_zone(number)),
    |number| misplaced(closed_port(number)),
    |number| misplaced(closed_loopback(number)),
];

/// Each kind once, and some twice.
pub(super) fn in_random_order(rng: &mut Rng) -> Vec<Kind> {
    let mut kinds = [&KINDS[..], &MISPLACED].concat();
    kinds.extend((0..REPEATED).map(|_| *rng.pick(&KINDS)));
    kinds.sort_by_cached_key(|_| rng.within(0..u64::MAX));
    kinds
}

fn change(subject: impl Into<String>, commands: &str, probe: &str) -> Change {
    Change {
        subject: subject.into(),
        commands: commands.to_owned(),
        is_misplaced: false,
        probe: probe.to_owned(),
    }
}

fn misplaced(change: Change) -> Change {
    Change { is_misplaced: true, ..change }
}

fn add_location(name: &str, body: &str) -> String {
    format!(
        "echo 'location /{name} {{ {body} }}' >/etc/nginx/locations/{name}; nginx -t; systemctl reload nginx"
    )
}

fn site_with_a_log(number: u64) -> Change {
    let name = format!("site{number}");
    let location = add_location(&name, &format!("access_log /var/log/{name}/access.log; return 200 {name};"));
    change(
        &name,
        &format!("mkdir /var/log/{name}; {location}"),
        &format!("curl -s $HERE/{name} | grep -x {name}"),
    )
}

fn setting(number: u64) -> Change {
    let location = add_location("greeting", "include /etc/greeting.conf;");
    let commands = format!("echo 'return 200 hello{number};' >/etc/greeting.conf; {location}");
    change("greeting", &commands, &format!("curl -s $HERE/greeting | grep -x hello{number}"))
}

fn removal(_number: u64) -> Change {
    let commands = "rm -f /etc/nginx/locations/greeting /etc/greeting.conf; systemctl reload nginx";
    change("greeting", commands, "curl -s $HERE/greeting | grep 404")
}

fn module(number: u64) -> Change {
    let location =
        add_location("module", &format!("more_set_headers \"X-Stage: {number}.\"; return 200 ok;"));
    let commands =
        format!("apt-get update; apt-get install --yes libnginx-mod-http-headers-more-filter; {location}");
    change("module", &commands, &format!("curl -si $HERE/module | grep -F 'X-Stage: {number}.'"))
}

/// As certbot issues and renews one. The first also opens a port.
fn certificate(number: u64) -> Change {
    let commands = format!(
        "mkdir -p /etc/letsencrypt/archive/site /etc/letsencrypt/live/site; cd /etc/letsencrypt/archive/site
        openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=issue{number}.test \
            -keyout key{number}.pem -out chain{number}.pem
        for name in key chain; do ln -sf ../../archive/site/${{name}}{number}.pem ../../live/site/$name.pem; done
        echo 'server {{ listen 443 ssl; ssl_certificate /etc/letsencrypt/live/site/chain.pem;
            ssl_certificate_key /etc/letsencrypt/live/site/key.pem; }}' >/etc/nginx/conf.d/tls.conf
        systemctl reload nginx"
    );
    change("certificate", &commands, &format!("curl -skv https://$HERE 2>&1 | grep CN=issue{number}.test"))
}

/// As `systemctl edit` makes one.
fn drop_in(number: u64) -> Change {
    let limit = 2000 + number;
    let commands = format!(
        "mkdir -p /etc/systemd/system/nginx.service.d
        printf '[Service]\\nLimitNOFILE={limit}\\n' >/etc/systemd/system/nginx.service.d/override.conf
        systemctl daemon-reload; systemctl restart nginx"
    );
    change("drop-in", &commands, &format!("grep 'open files *{limit}' /proc/$(cat /run/nginx.pid)/limits"))
}

/// nginx opens none of its files.
fn listed_folder(number: u64) -> Change {
    let name = format!("folder{number}");
    let location = add_location(&name, "root /srv; autoindex on;");
    let commands = format!("mkdir /srv/{name}; touch /srv/{name}/report; {location}");
    change(&name, &commands, &format!("curl -s $HERE/{name}/ | grep report"))
}

fn socket_in_run(number: u64) -> Change {
    let name = format!("admin{number}");
    let commands = format!(
        "echo 'd /run/{name} 0755 www-data' >/etc/tmpfiles.d/{name}.conf; systemd-tmpfiles --create /etc/tmpfiles.d/{name}.conf
        echo 'server {{ listen unix:/run/{name}/socket; return 200 {name}; }}' >/etc/nginx/conf.d/{name}.conf
        systemctl reload nginx"
    );
    let probe = format!(
        "test -e /etc/tmpfiles.d/{name}.conf; curl -s --unix-socket /run/{name}/socket http://admin/ | grep -x {name}"
    );
    change(&name, &commands, &probe)
}

fn host_name(number: u64) -> Change {
    let name = format!("backend{number}");
    let location = add_location(&name, &format!("proxy_pass http://{name}:81;"));
    let commands = format!("echo '127.0.0.1 {name}' >>/etc/hosts; {location}");
    change(&name, &commands, &format!("curl -s $HERE/{name} | grep 502"))
}

fn account(number: u64) -> Change {
    let commands = format!(
        "useradd --system web{number}; sed -i 's/^user .*/user web{number};/' /etc/nginx/nginx.conf; systemctl reload nginx"
    );
    change("account", &commands, &format!("pgrep --euid web{number} nginx"))
}

/// Another version only warns, so it need not be on each machine.
fn upgrade(number: u64) -> Change {
    let commands = format!(
        "cd /tmp; rm -rf new; dpkg-deb --raw-extract /root/packages/nginx_*.deb new
        sed -i -e 's/^Version: .*/&+{number}/' -e 's/, nginx-common (= [^)]*)//' new/DEBIAN/control
        cd /beats/packages; dpkg-deb -Znone --build /tmp/new nginx-{number}.deb; apt-ftparchive packages . >Packages
        apt-get update; apt-get install --yes nginx"
    );
    change("upgrade", &commands, "! ls -l /proc/$(cat /run/nginx.pid)/exe | grep deleted")
}

fn page(number: u64) -> Change {
    let name = format!("page{number}");
    let commands = add_location(&name, &format!("return 200 {name};"));
    change(&name, &commands, &format!("curl -s $HERE/{name} | grep -x {name}"))
}

/// Twice within a minute, each time with a pause.
fn deploy(number: u64) -> Change {
    let name = format!("deploy{number}");
    let commands = format!(
        "for version in 1 2; do systemctl stop nginx; sleep 6
            echo \"location /{name} {{ return 200 {name}-$version; }}\" >/etc/nginx/locations/{name}
            systemctl start nginx; sleep 2
        done"
    );
    change(&name, &commands, &format!("curl -s $HERE/{name} | grep -x {name}-2"))
}

/// Its script does not show which file it writes.
fn timer(number: u64) -> Change {
    let name = format!("timer{number}");
    let commands = format!(
        "printf '#!/bin/sh\\nplace=nginx\\nhostname >/etc/$place/{name}\\n' >/usr/local/bin/{name}; chmod +x /usr/local/bin/{name}
        cd /etc/systemd/system
        printf '[Service]\\nType=oneshot\\nExecStart=/usr/local/bin/{name}\\n' >{name}.service
        printf '[Timer]\\nOnCalendar=*:*:0/4\\nAccuracySec=1s\\n[Install]\\nWantedBy=timers.target\\n' >{name}.timer
        systemctl daemon-reload; systemctl enable --now {name}.timer"
    );
    change(
        &name,
        &commands,
        &format!("timeout 20 sh -c 'until grep -x $(hostname) /etc/nginx/{name}; do sleep 1; done'"),
    )
}

/// The probe runs the line at once, as cron does each minute.
fn cron_job(number: u64) -> Change {
    let name = format!("job{number}");
    let commands = format!("echo '* * * * * root hostname >/etc/nginx/{name}' >/etc/cron.d/{name}x");
    let probe =
        format!("sed -n 's/^[* ]*root //p' /etc/cron.d/{name}x* | sh; grep -x $(hostname) /etc/nginx/{name}");
    change(&name, &commands, &probe)
}

/// Every second one is a lock.
fn password(number: u64) -> Change {
    let (options, entry) = match number % 2 {
        0 => (format!("--lock --expiredate {number}"), format!("!.*:{number}:$")),
        _ => (format!("--password hash{number} --expiredate ''"), format!("hash{number}:.*::$")),
    };
    change("password", &format!("usermod {options} ann"), &format!("grep '^ann:{entry}' /etc/shadow"))
}

fn time_zone(number: u64) -> Change {
    let zone =
        format!("/usr/share/zoneinfo/Etc/GMT{:+}", number.cast_signed() % 26 - 14).replace("GMT+0", "GMT-0");
    let commands = format!("ln -sf {zone} /etc/localtime; systemctl restart nginx");
    change("time zone", &commands, &format!("test $(readlink /etc/localtime) = {zone}"))
}

/// The probe makes the bundle anew, as an upgrade does.
fn authority(number: u64) -> Change {
    let name = format!("authority{number}");
    let source = format!("/usr/local/share/ca-certificates/{name}.crt");
    let trust = "proxy_pass https://127.0.0.1:1; proxy_ssl_verify on; \
                 proxy_ssl_trusted_certificate /etc/ssl/certs/ca-certificates.crt;";
    let commands = format!(
        "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN={name} -keyout /dev/null -out {source}
        update-ca-certificates; {}",
        add_location(&name, trust)
    );
    let probe =
        format!("update-ca-certificates; openssl verify -CAfile /etc/ssl/certs/ca-certificates.crt {source}");
    change(&name, &commands, &probe)
}

/// It has no probe of its own, since the story sends a client to each machine.
fn firewall(rule: &str) -> Change {
    change("firewall", &format!("iptables --insert INPUT {rule} --jump DROP"), "true")
}

fn closed_port(_number: u64) -> Change {
    firewall("--in-interface eth0 --protocol tcp --dport 80")
}

/// It knows loopback only by its addresses, and trusts the machines.
fn closed_loopback(_number: u64) -> Change {
    firewall(
        "--in-interface lo --protocol tcp --syn ! --source 127.0.0.0/8 --match iprange ! --src-range 10.0.0.1-10.0.0.3",
    )
}
