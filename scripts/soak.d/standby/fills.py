"""Faults while an empty machine is being filled."""

import time

from cluster import BULK_BYTES, Cluster
from load import Request, unserved, writes
from testbed.machine import Machine
from testbed.waiting import PATIENCE, Stuck

SHORT_FILL_SECONDS = 6
# Much longer than a failover and a catch-up. It ends sooner, when the link is restored.
LONG_FILL_SECONDS = 60


def begin_refill(cluster: Cluster, target: Machine, seconds: float) -> None:
    """Wipes a standby, and returns while it is being refilled over a slow link."""

    def not_begun() -> str | None:
        trouble = cluster.group.trouble()
        return None if cluster.group.row(target).get("role") == "refilling" else f"{target.name} was not seen refilling: {trouble}"

    cluster.wipe(target)
    cluster.router.throttle(target, BULK_BYTES / (seconds * PATIENCE))
    target.revive()
    cluster.wait(not_begun, every=0.15)


def await_writes_before_fill_ends(cluster: Cluster, target: Machine, requests: list[Request]) -> None:
    """Starts all that is down. The other two machines have all data, so clients must not wait for the fill."""
    for machine in cluster.machines:
        machine.revive()

    since = time.monotonic()
    others = [machine for machine in cluster.machines if machine is not target]
    cluster.wait(lambda: unserved(writes(requests), others, since))

    cluster.group.trouble()
    if cluster.group.row(target).get("in_sync"):
        raise Stuck(f"writes resumed only when {target.name} was filled")
