//! The settings table: every flag, environment variable and file key of gone-runner.

use daemon::settings::{Api, Argument, Kind, Program, Setting, Subcommand, Unit, Uses};
use runner::command::COMMAND;
use runner::health::{CHECK_CMD, CHECK_FAILURES, CHECK_INTERVAL, CHECK_START, CHECK_URL};
use runner::lease::{EXTEND_EVERY, GRACE};
use runner::service::{COMPOSE, UNIT};

/// The command line of gone-runner.
pub static PROGRAM: Program = Program {
    examples: "gone-runner run --id nightly --lock redis://10.0.0.5 -- /usr/local/bin/nightly-job\n\
               gone-runner run --id report --lock redis://10.0.0.5 --schedule '0 3 * * *' -- /usr/local/bin/report\n\
               gone-runner once --id nightly --lock redis://10.0.0.5 --every 24h -- /usr/local/bin/nightly-job\n\
               gone-runner run --id nightly --lock redis://10.0.0.5 --expiry 10s --check-config -- nightly-job\n\
               gone-runner send --id nightly --lock redis://10.0.0.5 --wait 'rebuild index'\n\
               gone-runner status --id nightly --lock redis://10.0.0.5 --json\n\
               gone-runner list --lock redis://10.0.0.5\n\
               gone-runner step-down --id nightly --lock redis://10.0.0.5\n\
               (umask 077; gone-runner keygen > gone.key)",
    settings: SETTINGS,
    main_flags: &[
        "id",
        "lock",
        "expiry",
        "key-file",
        "timeout",
        "unit",
        "compose",
        "on-exit",
        "schedule",
        "at-least",
        "at-most",
        "every",
        "check-cmd",
        "check-url",
        "api",
    ],
    shared: &[runner::api::SETTINGS],
    subcommands: &[RUN, ONCE, SEND, STATUS, LIST, STEP_DOWN, KEYGEN],
    subcommand_required: true,
    api: Api::Address { address: "api.address", certificates: &["tls.cert"] },
    routes: &[("/status", "GET, HEAD")],
    unit: Unit {
        subcommand: Some("run"),
        manages_with: &["unit", "compose"],
        // A container can only be stopped while its engine runs.
        after: &["docker.service"],
        extra: &[
            "# The command shares this unit. Node.js, Java, .NET and PHP use JIT compilers; many programs expect the usual",
            "# limit of open files, and raise it themselves where they need more.",
            "MemoryDenyWriteExecute=no",
            "LimitNOFILE=1024:524288",
            "# SIGTERM goes only to the runner, which stops the command gracefully; the final SIGKILL goes to all.",
            "KillMode=mixed",
        ],
        stop_after: &["grace", "stop-grace"],
        job: Some("id"),
        ..Unit::DEFAULT
    },
    ..Program::new(
        "gone-runner",
        "Runs a command on exactly one host at a time, and delivers messages to it wherever it runs",
        env!("CARGO_PKG_VERSION"),
    )
};

const LEASE: &str = "Lease";
const COMMAND_GROUP: &str = "Command";
const MESSAGES: &str = "Messages";

static SETTINGS: &[Setting] = &[
    Setting::new("id", Kind::Text, "Name of the job; required by run, once, send, status and step-down")
        .flag("id")
        .value_name("ID")
        .group(LEASE)
        .at_start(),
    Setting::new(
        "lock",
        Kind::Url,
        "Where all hosts keep the lease, required: redis://H:P, postgres://USER@H/DB, kubernetes://NAMESPACE, etcd://H, consul://H, file:DIR",
    )
    .flag("lock")
    .group(LEASE)
    .at_start(),
    Setting::new(
        "compat",
        Kind::Choice(&["go-one"]),
        "Share the lease and messages with go-one nodes; this weakens the guarantees",
    )
    .flag("compat")
    .group(LEASE)
    .at_start(),
    Setting::new(
        "key-file",
        Kind::Path,
        "File with the key from `keygen` that encrypts messages; the same on all runners and senders",
    )
    .flag("key-file")
    .default_note("a key that the holder puts into the store")
    .group(MESSAGES)
    .at_start(),
    Setting::new(
        "timeout",
        Kind::WAIT,
        "How long to wait for the lease's holder (send, step-down) or for the store (status, list, once)",
    )
    .flag("timeout")
    .group(MESSAGES)
    .default("10s")
    .at_start(),
    Setting::new("max-message", Kind::Size { min: 1, max: 256 << 20 }, "Maximum message size")
        .flag("max-message")
        .group(MESSAGES)
        .default("4MiB")
        .at_start(),
];

const EXPIRY: Setting =
    Setting::new("expiry", Kind::WAIT, "How long the lease lasts without a renewal; the same on all runners")
        .flag("expiry")
        .group(LEASE)
        .default("30s")
        .at_start();
const FRESH: Setting = Setting::new(
    "fresh",
    Kind::Switch,
    "Take the lease at once if the store has no record of it, although the store may have lost one that is \
     still held; for demos",
)
.flag("fresh")
.group(LEASE)
.at_start();
const AT_MOST: Setting = Setting::new(
    "at-most",
    Kind::WAIT,
    "Stop a run of `once` or of --schedule after this time; `once` then exits with 124",
)
.flag("at-most")
.group(COMMAND_GROUP)
.default_note("no limit")
.at_start();
const IGNORE_FENCING: Setting = Setting::new(
    "ignore-fencing",
    Kind::Switch,
    "Let the job change its user, or start a container or a unit, although the runner then cannot stop it and it \
     may run twice",
)
.flag("ignore-fencing")
.group(COMMAND_GROUP)
.at_start();
const WAIT: Setting = Setting::new(
    "wait",
    Kind::Switch,
    "With send, keep retrying through a failover; --timeout then counts only while the holder is missing, \
     unreachable or refusing. With once, wait for the other host's run, and fail if it fails",
)
.flag("wait")
.group(COMMAND_GROUP)
.flag_only();
const JSON: Setting = Setting::new("json", Kind::Switch, "Print JSON").flag("json").group(LEASE).flag_only();
const WORDS: &[Argument] = &[Argument::command("command", "The command to run, with its arguments")];

const LEASE_FLAGS: &[&str] = &["id", "lock", "compat"];
const MESSAGE_FLAGS: &[&str] = &["key-file", "max-message"];

const RUN: Subcommand = Subcommand {
    name: "run",
    about: "Compete for the lease, and run the command while this host holds it",
    uses: Uses::only(&[LEASE_FLAGS, MESSAGE_FLAGS, runner::api::FLAGS, &["drain-timeout", "drain-delay"]]),
    settings: &[
        EXPIRY,
        EXTEND_EVERY,
        GRACE,
        Setting::new(
            "stop-grace",
            Kind::DURATION,
            "Time between SIGTERM and SIGKILL in a planned stop; may exceed the expiry, because the lease \
             is renewed meanwhile",
        )
        .flag("stop-grace")
        .group(LEASE)
        .default_note("GRACE")
        .at_start(),
        FRESH,
        COMMAND,
        UNIT,
        COMPOSE,
        IGNORE_FENCING,
        Setting::new(
            "schedule",
            Kind::Text,
            "Run the command once for each time of this cron expression, such as '0 3 * * *'",
        )
        .flag("schedule")
        .value_name("CRON")
        .group(COMMAND_GROUP)
        .at_start(),
        AT_MOST,
        Setting::new(
            "on-exit",
            Kind::Choice(&["release", "restart", "exit"]),
            "What to do when the command exits: release the lease and compete again, keep the lease and \
             restart the command, or exit with the command's code",
        )
        .flag("on-exit")
        .group(COMMAND_GROUP)
        .default("release"),
        CHECK_CMD,
        CHECK_URL,
        CHECK_INTERVAL,
        CHECK_FAILURES,
        CHECK_START,
        Setting::new("listen", Kind::Text, "Listen address for messages: tcp://IP:PORT, tcp://*:PORT")
            .flag("listen")
            .value_name("ENDPOINT")
            .group(MESSAGES)
            .default_note("a free port on the address from which this host reaches the store")
            .at_start(),
        Setting::new("advertise", Kind::Text, "Address advertised to senders: tcp://HOST:PORT")
            .flag("advertise")
            .value_name("ENDPOINT")
            .group(MESSAGES)
            .default_note("the bound --listen address")
            .at_start(),
        Setting::new(
            "stdin",
            Kind::Choice(&["lines", "frames", "json", "none"]),
            "Format of messages on the command's stdin. With `none`, stdin is empty and messages are refused",
        )
        .flag("stdin")
        .group(MESSAGES)
        .default("lines")
        .at_start(),
        Setting::new(
            "ack",
            Kind::Choice(&["stdin", "child"]),
            "When a message is acknowledged: once the command has read it, or with `child`, once the \
             command writes `ack N` to descriptor 3",
        )
        .flag("ack")
        .group(MESSAGES)
        .default("stdin")
        .at_start(),
        Setting::new(
            "max-pending",
            Kind::Integer { min: 1, max: 1_000_000 },
            "Maximum number of unacknowledged messages; beyond it senders wait",
        )
        .flag("max-pending")
        .group(MESSAGES)
        .default("1024")
        .at_start(),
        Setting::new(
            "max-pending-bytes",
            Kind::Size { min: 1, max: 16 << 30 },
            "Maximum size of unacknowledged messages; beyond it senders wait",
        )
        .flag("max-pending-bytes")
        .group(MESSAGES)
        .default("16MiB")
        .at_start(),
    ],
    arguments: WORDS,
};

const ONCE: Subcommand = Subcommand {
    name: "once",
    about: "Run the command on only one of the hosts that call this at the same time, as from cron; the \
        others print which host runs it",
    uses: Uses::only(&[&["id", "lock", "timeout", "drain-timeout"]]),
    settings: &[
        EXPIRY,
        EXTEND_EVERY,
        GRACE,
        FRESH,
        COMMAND,
        IGNORE_FENCING,
        Setting::new(
            "at-least",
            Kind::DURATION,
            "Minimum time to hold the lease, to cover clock skew; must be shorter than the interval \
             between runs",
        )
        .flag("at-least")
        .group(COMMAND_GROUP)
        .default("30s")
        .at_start(),
        AT_MOST,
        WAIT,
        Setting::new(
            "every",
            Kind::WAIT,
            "Skip the command if a successful run started less than 90% of this interval ago",
        )
        .flag("every")
        .group(COMMAND_GROUP)
        .at_start(),
    ],
    arguments: WORDS,
};

const SEND: Subcommand = Subcommand {
    name: "send",
    about: "Send a message to the command, wherever it runs; `-` sends standard input",
    uses: Uses::only(&[LEASE_FLAGS, MESSAGE_FLAGS, &["timeout"]]),
    settings: &[
        WAIT,
        Setting::new("each-line", Kind::Switch, "Send each line of standard input as a message")
            .flag("each-line")
            .group(MESSAGES)
            .flag_only(),
    ],
    arguments: &[Argument::optional(
        "data",
        "The message; `-` for all of standard input, minus a trailing newline",
    )],
};

const STATUS: Subcommand = Subcommand {
    name: "status",
    about: "Print who holds the lease, and how the last run of `once` ended",
    uses: Uses::only(&[LEASE_FLAGS, &["timeout"]]),
    settings: &[JSON, COMMAND],
    arguments: &[],
};

const LIST: Subcommand = Subcommand {
    name: "list",
    about: "Print every job in the store, with its holder",
    uses: Uses::only(&[&["lock", "compat", "timeout"]]),
    settings: &[JSON],
    arguments: &[],
};

const STEP_DOWN: Subcommand = Subcommand {
    name: "step-down",
    about: "Move the job to another host; its runner stays as a standby",
    uses: Uses::only(&[LEASE_FLAGS, &["key-file", "timeout"]]),
    settings: &[Setting::new(
        "from",
        Kind::Text,
        "Move the job only if it runs on HOST, which is a name or an address",
    )
    .flag("from")
    .value_name("HOST")
    .group(LEASE)
    .flag_only()],
    arguments: &[],
};

const KEYGEN: Subcommand = Subcommand {
    name: "keygen",
    about: "Print a new key for --key-file; save it with `(umask 077; gone-runner keygen > gone.key)`",
    uses: Uses::NONE.refusing(&[("key-file", "it prints the key, so write `> FILE`")]),
    settings: &[],
    arguments: &[],
};
