"""The ways in which a group is set up."""

from dataclasses import dataclass


@dataclass(frozen=True)
class Layout:
    name: str
    nodes: int = 3
    # Several share a log in Redis.
    proxies: int = 1
    ordering: str = "global"
    # A relay stands before each wrapper.
    has_relays: bool = False
    begins_bare: bool = False


THREE_NODES = Layout("three nodes")
TWO_NODES = Layout("two nodes", nodes=2)
RELAYS = Layout("relays", has_relays=True)
REDIS = Layout("Redis", proxies=3)
CAUSAL = Layout("causal", ordering="causal")
MIXED = Layout("mixed", begins_bare=True)
