//! What an administrator does to a server with nginx, with no thought of the other machines.

use testkit::Rng;

/// Debian's default site takes further locations from a directory, and apt has a repository that all machines share.
pub(super) const PREPARE_EACH: &str = "
mkdir /etc/nginx/locations
sed -i 's|^\tserver_name _;|include /etc/nginx/locations/*;|' /etc/nginx/sites-available/default
echo 'deb [trusted=yes] file:/beats/packages ./' >/etc/apt/sources.list
systemctl restart nginx";
pub(super) const OFFER_PACKAGES: &str = "cp -r /root/packages /beats && chmod -R a+rX /beats && cd /beats/packages && apt-ftparchive packages . >Packages";

const REPEATED: usize = 3;

pub(super) struct Change {
    /// A later change of the same subject outdates this one.
    pub(super) subject: String,
    /// For the primary.
    pub(super) commands: String,
    /// Succeeds on a primary on which the change is in force.
    pub(super) probe: String,
}

/// Its argument is higher than that of every earlier change.
pub(super) type Kind = fn(u64) -> Change;

const KINDS: [Kind; 11] = [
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
];

/// Each kind once, and some twice.
pub(super) fn in_random_order(rng: &mut Rng) -> Vec<Kind> {
    let mut kinds = KINDS.to_vec();
    kinds.extend((0..REPEATED).map(|_| *rng.pick(&KINDS)));
    kinds.sort_by_cached_key(|_| rng.within(0..u64::MAX));
    kinds
}

fn change(subject: impl Into<String>, commands: &str, probe: &str) -> Change {
    Change { subject: subject.into(), commands: commands.to_owned(), probe: probe.to_owned() }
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
