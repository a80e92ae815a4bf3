"""Which command runs which tests, and which tests share the machine.

The sets are filter expressions of nextest. A test that none of them names is run by plain `scripts/test`.
"""

from dataclasses import dataclass
from typing import Literal


def any_of(*filters: str) -> str:
    return "(" + " | ".join(f"({each})" for each in filters) + ")"


def tests_of(package: str, *beginnings: str) -> str:
    """The integration tests of a package whose names begin with one of these regular expressions."""
    return f"(package({package}) & kind(test) & test(/^({'|'.join(beginnings)})/))"


# They keep a processor busy, and wait for no real lease.
COMPUTES = any_of(
    "not kind(test)",
    "package(common) | package(translate) | package(http1) | package(mirror)",
    "binary(/simulation|outside/)",
    "test(/^((message_)?simulation|sim|fuzz|registration_state)::/)",
    tests_of("system-tests", "package::"),
)

# They mount FUSE as any user can.
FUSE = any_of(
    tests_of("standby-runner", "faults::a_lost_primary", "faults::a_rolling_restart"),
    tests_of("system-tests", "tour::the_tour_shows"),
)

# They need something that not every machine has.
NEEDS_MORE = any_of(
    # Stores other than Redis.
    "kind(test) & test(/consul|etcd|zookeeper|exhibitor|postgres|psql|kubernetes|in_every_store/) - package(keyrouter)",
    "kind(test) & (package(consul-client) | package(etcd-gateway))",
    "package(reception) & test(/^backend::consul::presence::/)",
    tests_of("gone", "anchored::"),
    tests_of("gone-runner", "stores::"),
    tests_of("reception-agent", "(faults|outages)::", "bounds::an_outage", "reload::a_file_of_all"),
    tests_of("reception-agent", "elections::(a_command_is_not_ended|a_stopped_leaders|a_store_that|one_of_two)"),
    tests_of("system-tests", ".*among_plain_processes"),
    tests_of("testkit", "shares::"),
    # Root, or namespaces.
    "kind(lib) & test(/(^|::)as_root::/)",
    f"kind(test) & (package(mirror) | package(standby-runner)) - test(/^fuzz::/) - {FUSE}",
    tests_of("gone-runner", "children::as_pid_1"),
    tests_of("keyrouter", "access::another_local_user"),
    tests_of("cluster-node", "access::another_local_user"),
    tests_of("reception-agent", "rights::as_root", "api::another_local_user"),
    tests_of("spawn-proxy", "api::local_users::"),
    tests_of("spawn-proxy", "machines::", "copies::real::"),
    tests_of("supervise", "the_child_has_its_user"),
    tests_of("update-log", "real::.*file_system"),
    # A network address, or 20,000 open files.
    tests_of("cluster-node", "access::open_address_reveals"),
    tests_of("spawn-proxy", "bad_input::crowd::"),
    # pyzmq.
    tests_of("cluster-node", "(client|rolling)::"),
    tests_of("gone", "message_compat::"),
    tests_of("gone-runner", "compat::"),
    tests_of("zmq-link", "python::"),
    # A browser, other servers, and the tools that check our files.
    "package(daemon) & test(/^systemd::unit::tests::(any_text_reaches|systemd_reads)/)",
    tests_of("gone-runner", "irc::"),
    tests_of("keyrouter", "ketama::peers::"),
    tests_of("reception-agent", "templates::", "a_file_that_nginx"),
    tests_of("spawn-proxy", "(panel|auth::directory|shared_log::balanced)::"),
    tests_of("system-tests", "(alerts|package|pages|recipes)::", "units::systemd_finds"),
)

# Together they compute for ten minutes. Each state machine keeps its scripts and one random test in `scripts/test`.
LONG_SIMULATIONS = any_of(
    "package(standby) & binary(simulation) - test(/^rules::|^the_service_outlives_the_loss/)",
    "package(replication) & binary(simulation) - test(/^scripted::|^rare_histories|^crashes_and_refusals/)",
    "package(standby-backup) & test(/^simulation::/)",
    "package(update-log) & test(a_power_cut_repeats_a_bounded_number_of_writes)",
)

# Anyone could run them, but not within ten minutes.
SLOW = any_of(
    LONG_SIMULATIONS,
    tests_of("spawn-proxy", "copies::linearizable::", "copies::equal::times_in_answers"),
    tests_of("spawn-proxy", "(histories|order|shared_log::faults)::"),
    f"{tests_of('system-tests', '(demo|metrics|openapi|tour)::')} - {FUSE}",
)

CONTAINERS = "binary(/^(composed|installed|systemd)$/) - test(among_plain_processes)"

# They need the programs of the last release, which only sources with their history can build.
UPGRADES = "kind(test) & test(/(^|::)from_last_release::/)"

# Of the stories on whole machines, --all has one for a unit and one for a compose project.
LONG_STORIES = "binary(installed) - test(/^setup::a_(unit|project)_goes_to_three_machines_and_back$/)"

# It compiles the tree once more, on a bare machine.
FRESH_BUILD = "binary(outside) & test(from_the_sources)"

# What --quick leaves out of `scripts/test`: faults, waits for leases, and load.
NOT_QUICK = "kind(test) & " + any_of(
    r"test(/(^|::)(\w*faults|\w*kills|clones|crowds?|flow|held|leases|min_sequence|once|proxies|tour)::/)",
    r"test(/(^|::)(conformance|redis\w*|shared_log)::/)",
    "test(/(^|::)kills_/)",
)

# What --ci leaves out of --all, to end within an hour on two cores. Each feature keeps its shorter tests.
NOT_IN_CI = any_of(
    LONG_SIMULATIONS,
    tests_of(
        "standby-runner",
        "backup_history::every_restored_second",
        "catch_up::(after_a_|what_the_trail)",
        "commands::a_backup_under_load",
        "damage::a_different_rotten_file",
        "drill::a_(failed_start|switchover_that_comes_back)",
        "faults::a_store_that_forgets",
        "following::(old_changes_expire|without_room)",
        "protect::(a_directory_is_|a_file_that_differs|a_port_that|a_primary_that_is_lost|an_attempt_that_fails)",
        "setbacks::what_a_promotion_gives_up",
        "signed::a_port_that_is_forged",
        "two_copies::the_outdated_standby",
    ),
    tests_of("spawn-proxy", "copies::equal::times_in_answers"),
    tests_of("gone-runner", "psql::the_same_addresses"),
    tests_of("system-tests", "demo::each_part", "clients_notice_no_fault_of_any_part", "stack::", "setup::a_project_goes"),
)


@dataclass(frozen=True)
class Stage:
    """Tests that run at the same time."""

    name: str
    tests: str
    # What its tests may expect of the machine. `testkit::needs` holds them to it.
    offers: Literal["nothing", "fuse", "everything"]
    # If so, few run at a time, and none gets a second try: their failures do not come from a busy machine.
    computes: bool = False


FOR_EVERYONE = [
    Stage("units-and-simulations", "all()", offers="nothing", computes=True),
    Stage("daemons", f"not {COMPUTES}", offers="nothing"),
    Stage("fuse", FUSE, offers="fuse"),
]
FOR_ROOT = [
    Stage("mounts-and-builds", any_of(NEEDS_MORE, SLOW), offers="everything", computes=True),
    Stage("stores-and-services", f"{any_of(NEEDS_MORE, SLOW)} - {COMPUTES}", offers="everything"),
    Stage("upgrades", UPGRADES, offers="everything"),
    Stage("containers", CONTAINERS, offers="everything"),
]
FOR_SOAKS = [
    Stage("long-stories", LONG_STORIES, offers="everything"),
    Stage("fresh-build", FRESH_BUILD, offers="everything", computes=True),
]

LEVELS = {
    "quick": [stage for stage in FOR_EVERYONE if stage.offers == "nothing"],
    "default": FOR_EVERYONE,
    "ci": FOR_EVERYONE + FOR_ROOT,
    "all": FOR_EVERYONE + FOR_ROOT,
    "machines": FOR_SOAKS,
}


def filter_of(stage: Stage, level: str) -> str:
    """A test belongs to the last stage that names it. The first names them all, so each test is in exactly one."""
    stages = FOR_EVERYONE + FOR_ROOT + FOR_SOAKS
    excluded = [later.tests for later in stages[stages.index(stage) + 1 :]]
    if level == "quick":
        excluded.append(NOT_QUICK)
    if level == "ci":
        excluded.append(NOT_IN_CI)

    return f"({stage.tests}) - {any_of('none()', *excluded)}"
