//! Passes the installer's subcommands to the crate `standby-setup`. They need no group's settings to begin with.

use std::net::{IpAddr, SocketAddr};
use std::path::{Path, PathBuf};

use anyhow::ensure;
use daemon::settings::{Key, Problems, Values, key, read_as};
use daemon::{Failure, Start};
use floating_address::FloatingAddress;
use managed_service::Service;
use runner::api::ApiConfig;
use safe_path::real_path;
use service_needs::Subject;
use standby_setup::{Backup, Choices, JoinOptions, Reachability, SetupOptions};

use crate::backup::restore::Chosen;
use crate::config::overrides;
use crate::join_token;
use crate::own_program::this_machine;
use crate::peer::Keys;

/// The subcommands of the installer.
pub const SUBCOMMANDS: [&str; 7] = ["setup", "join", "token", "leave", "recover", "invite", "dismiss"];

const FILES_OF_API: [Key<read_as::Path>; 4] =
    [key!("api.token-file"), key!("tls.cert"), key!("tls.key"), key!("tls.client-ca")];

const PUBLIC_ADDRESS_COMES_LATER: &str = "--public-address is for the token of a backup, which this command does not print: give it to `token` afterwards";

/// What the table of settings cannot check by itself.
#[derive(Debug)]
pub struct Config {
    service: Option<Service>,
    address: Option<IpAddr>,
    public_address: Option<IpAddr>,
    replaced: Option<IpAddr>,
    floating_addresses: Vec<FloatingAddress>,
}

impl daemon::settings::Config for Config {
    fn from_values(values: &Values, problems: &mut Problems) -> Option<Self> {
        let mut ip = |key: Key<read_as::Text>, parse: fn(&str) -> Option<IpAddr>| {
            let text = values.knows(key.untyped()).then(|| values.opt_text(key))??;
            let ip = parse(&text);
            if ip.is_none() {
                problems.report(values, key.untyped(), format!("'{text}' is not an IP address"));
            }
            ip
        };
        let address = ip(key!("address"), |text| text.parse().ok());
        let public_address = ip(key!("public-address"), |text| text.parse().ok());
        let replaced = ip(key!("replace"), crate::commands::ip_of);

        let is_setup = values.knows(key!("unit"));
        let service = is_setup.then(|| runner::service::read_installed(values, problems)).flatten();

        // The runner would find a bad file only once the machine has been changed.
        if is_setup || values.knows(key!("replace")) {
            ApiConfig::from_values(values, problems);
        }
        if is_setup
            && let Some(Err(error)) = values.opt_path(key!("secret-file")).map(|file| Keys::secrets(&file))
        {
            problems.report(values, key!("secret-file"), error.to_string());
        }
        let floating_addresses =
            if is_setup { crate::config::floating_addresses(values, problems) } else { Vec::new() };
        Some(Self { service, address, public_address, replaced, floating_addresses })
    }
}

/// Runs the subcommand.
///
/// # Errors
/// Why it failed, in one sentence.
pub fn run(start: Start<Config>) -> anyhow::Result<()> {
    let subcommand = start.subcommand.unwrap_or_default();
    if !matches!(subcommand, "invite" | "dismiss") {
        start.one_shot();
    }

    let config = &start.config;
    let values = start.loaded.values();
    let runtime = threads::runtime(1)?;
    let host = || {
        ensure!(rustix::process::geteuid().is_root(), "this changes units and files in /etc: run it as root");
        Ok(this_machine(runtime.handle(), values.knows(key!("yes")) && values.switch(key!("yes"))))
    };
    let group = || values.opt_text(key!("id")).ok_or(Failure::running("no group is set up on this machine"));
    let token =
        || join_token::read(start.arguments.get("token"), values.opt_path(key!("token-file")).as_deref());

    let ended = match subcommand {
        "setup" if let Some(backup) = values.opt_path(key!("from")) => {
            setup_from_backup(config, values, &backup, host)
        }
        "setup" => {
            let mut options = setup_options(config, values)?;
            let host = host()?;
            if !values.switch(key!("ignore-platform")) {
                standby_setup::check_platform(&host, &options.service)?;
            }

            options.service = options.service.as_running()?;
            standby_setup::setup(&host, &options)
        }
        "join" if let Some(directory) = values.opt_path(key!("backup")) => {
            check_flags_of_backup(config, values)?;
            let directory = real_path(&directory)?;
            let token = token()?;
            standby_setup::join_as_backup(&host()?, &token, &directory)
        }
        "join" => {
            let options = join_options(config, values)?;
            let token = token()?;
            standby_setup::join(&host()?, &token, &options)
        }
        "token" if values.switch(key!("revoke")) => standby_setup::revoke_token(&host()?, &group()?),
        "token" => standby_setup::print_token(&host()?, &group()?, config.public_address),
        "leave" if values.switch(key!("only-backup")) => standby_setup::leave_as_backup(&host()?, &group()?),
        "leave" => standby_setup::leave(&host()?, &group()?, values.switch(key!("force"))),
        "recover" => standby_setup::recover(&host()?, &group()?, config.address),
        "dismiss" => standby_setup::dismiss(&host()?, &group()?),
        _ => standby_setup::invite(&host()?, &group()?),
    };
    // A response to a joining machine may still wait for this runtime, and must not see it end.
    std::mem::forget(runtime);
    ended
}

fn setup_options(config: &Config, values: &Values) -> anyhow::Result<SetupOptions> {
    let service = config
        .service
        .clone()
        .ok_or(Failure::usage("name the service with --unit or --compose, or its backup with --from"))?;
    ensure!(
        ![key!("at"), key!("partial"), key!("accept-images")].into_iter().any(|key| values.is_set(key)),
        Failure::usage("--at, --partial and --accept-images need a backup: name its directory with --from")
    );

    let is_alone = values.switch(key!("alone"));
    ensure!(
        !is_alone || !values.is_set(key!("lock")),
        Failure::usage("--alone needs no store: leave out --lock")
    );
    ensure!(is_alone || config.public_address.is_none(), Failure::usage(PUBLIC_ADDRESS_COMES_LATER));
    let advertised = advertised_address(config, values)?;

    let mut choices = choices_of_machine(values)?;
    choices.extend(values.opt_text(key!("lock")).map(|lock| ("lock", lock)));
    choices.extend(chosen_file(values, key!("secret-file"))?);

    Ok(SetupOptions {
        service,
        name: values.opt_text(key!("id")),
        directories: values.texts(key!("directories")).into_iter().map(PathBuf::from).collect(),
        ignored: ignored_paths(values)?,
        address: config.address.or(advertised.map(|address| address.ip())),
        public_address: config.public_address,
        first_port: advertised.map(|address| address.port()),
        choices,
        overrides: overrides(values),
        is_alone,
        reachability: reachability(config, values),
        ignores_firewall: values.switch(key!("ignore-firewall")),
    })
}

fn reachability(config: &Config, values: &Values) -> Reachability {
    Reachability {
        floating_addresses: config.floating_addresses.clone(),
        on_takeover: values.opt_text(key!("on-takeover")),
    }
}

fn setup_from_backup(
    config: &Config,
    values: &Values,
    backup: &Path,
    host: impl FnOnce() -> anyhow::Result<standby_setup::Host>,
) -> anyhow::Result<()> {
    let of_service = [
        key!("unit"),
        key!("compose"),
        key!("directories"),
        key!("ignore"),
        key!("id"),
        key!("lock"),
        key!("secret-file"),
    ];
    ensure!(
        !of_service.into_iter().any(|key| values.is_set(key)),
        Failure::usage(
            "--from takes the service and its name from the backup: leave out --unit, --compose, --dir, --ignore, --id, --lock and --secret-file"
        )
    );
    ensure!(config.public_address.is_none(), Failure::usage(PUBLIC_ADDRESS_COMES_LATER));
    let advertised = advertised_address(config, values)?;
    let host = host()?;

    let directory = real_path(backup)?;
    let chosen = Chosen::find(&directory, values)?;
    let description = standby_setup::open_description(&chosen.archive, &chosen.state)?;
    ensure!(
        !description.installer.is_empty(),
        Failure::running(
            "the backup does not say how to run its service, probably because the group was set up by hand: \
             create a new group from it with `standby-runner init --from`"
        )
    );

    let mut arguments_of_init =
        vec!["--from".into(), text_of(&directory), "--at".into(), chosen.state.name().to_string()];
    arguments_of_init.extend(chosen.request.is_partial.then(|| "--partial".to_owned()));

    let backup = Backup {
        description: &description,
        locate: &|key| chosen.archive.read_content(key, |_| Ok(()))?.map_err(anyhow::Error::msg),
        is_partial: chosen.request.is_partial,
        accepts_images: values.switch(key!("accept-images")),
        time_in_words: chosen.time_in_words(),
        arguments_of_init,
        address: config.address.or(advertised.map(|address| address.ip())),
        first_port: advertised.map(|address| address.port()),
        choices: choices_of_machine(values)?,
        overrides: overrides(values),
        reachability: reachability(config, values),
        ignores_firewall: values.switch(key!("ignore-firewall")),
        ignores_platform: values.switch(key!("ignore-platform")),
    };
    standby_setup::setup_from(&host, &backup)
}

fn check_flags_of_backup(config: &Config, values: &Values) -> anyhow::Result<()> {
    let is_for_member = values.switch(key!("witness"))
        || values.switch(key!("ignore-firewall"))
        || values.switch(key!("ignore-platform"))
        || config.replaced.is_some()
        || config.address.is_some();
    ensure!(
        !is_for_member && choices_of_machine(values)?.is_empty(),
        Failure::usage(
            "a backup is not a member of the group, and listens on no port: leave out all flags but \
             --backup, --token-file and --yes"
        )
    );
    Ok(())
}

fn ignored_paths(values: &Values) -> Result<Vec<PathBuf>, Failure> {
    let path_in = |text: String| match text.parse() {
        Ok(Subject::Path(path)) => Ok(path),
        _ => Err(Failure::usage(format!(
            "--ignore {text} is neither an absolute path nor a pattern: write one, as in /srv/cache or '*.log'"
        ))),
    };
    values.texts(key!("ignore")).into_iter().map(path_in).collect()
}

fn advertised_address(config: &Config, values: &Values) -> anyhow::Result<Option<SocketAddr>> {
    let Some(given) = values.opt_address(key!("advertise")) else { return Ok(None) };
    let needs_ip =
        |_| Failure::usage(format!("--advertise {given} has a name, and `setup` needs an IP address"));
    let address: SocketAddr = given.to_string().parse().map_err(needs_ip)?;

    ensure!(
        config.address.is_none_or(|ip| ip == address.ip()),
        Failure::usage("--advertise and --address name different addresses: leave one out")
    );
    Ok(Some(address))
}

fn join_options(config: &Config, values: &Values) -> anyhow::Result<JoinOptions> {
    let is_witness = values.switch(key!("witness"));
    let choices = choices_of_machine(values)?;
    ensure!(
        !is_witness || choices.is_empty(),
        Failure::usage(
            "a witness has no copy and no API: leave out --state-dir, --api, --api-token-file, --tls-cert, --tls-key and --tls-client-ca"
        )
    );
    Ok(JoinOptions {
        address: config.address,
        replaced: config.replaced,
        is_witness,
        choices,
        ignores_firewall: values.switch(key!("ignore-firewall")),
        ignores_platform: values.switch(key!("ignore-platform")),
    })
}

/// The settings that each machine may choose for itself.
fn choices_of_machine(values: &Values) -> anyhow::Result<Choices> {
    let mut choices = Choices::new();
    if let Some(directory) = values.opt_path(key!("state-dir")) {
        choices.push(("state-dir", text_of(&real_path(&directory)?)));
    }
    choices
        .extend(values.opt_address(key!("api.address")).map(|address| ("api.address", address.to_string())));

    for key in FILES_OF_API {
        choices.extend(chosen_file(values, key)?);
    }
    Ok(choices)
}

/// Links stay as they are, since a renewal of a certificate points them at another file.
fn chosen_file(values: &Values, key: Key<read_as::Path>) -> anyhow::Result<Option<(&'static str, String)>> {
    let Some(file) = values.opt_path(key) else { return Ok(None) };
    Ok(Some((key.name(), text_of(&std::path::absolute(file)?))))
}

fn text_of(path: &Path) -> String {
    path.display().to_string()
}
