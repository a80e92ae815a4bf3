"""The faults that strike a whole group. Each returns while it lasts, and the soak then mends what is broken."""

from group import address
from scene import Scene
from testbed.machine import Machine


def kill_node(role: str, scene: Scene) -> None:
    scene.group.machines.kill(scene.node(role))
    scene.until_served()


def cut_power_of_node(role: str, scene: Scene) -> None:
    scene.group.machines.cut_power(scene.node(role))
    scene.until_served()


def kill_leader(scene: Scene) -> None:
    leader = scene.group.leader()
    scene.group.machines.kill(leader)
    outlast(leader, scene)


def freeze_leader(scene: Scene) -> None:
    leader = scene.group.leader()
    leader.freeze()
    outlast(leader, scene)


def cut_leader_from(others: str, scene: Scene) -> None:
    group, leader = scene.group, scene.group.leader()
    group.machines.router.cut([leader], [group.machines.store] if others == "Redis" else group.nodes)
    outlast(leader, scene)


def kill_leader_and_primary(scene: Scene) -> None:
    leader = scene.group.leader()
    scene.group.machines.kill(leader, scene.node("primary"))
    outlast(leader, scene)


def outlast(leader: Machine, scene: Scene) -> None:
    """The other proxies, if there are any, must go on without it."""
    if others := [proxy for proxy in scene.group.proxies if proxy is not leader]:
        scene.until_served(others)
    scene.linger(0, 1)


def lose_everything(loses_power: bool, scene: Scene) -> None:
    """Half of the time, the primary is ahead of the others. The machines return in any order."""
    machines = scene.group.machines
    if scene.random.random() < 0.5:
        for follower in scene.group.by_role()[1:]:
            follower.freeze()
        scene.linger(0.2, 0.5)

    victims = [machine for machine in machines.all if machine.commands]
    (machines.cut_power if loses_power else machines.kill)(*victims)
    for machine in scene.random.sample(victims, len(victims)):
        machine.revive()
        scene.linger(0, 0.5)


def linked_nodes(role: str, scene: Scene) -> list[Machine]:
    return scene.group.nodes if role == "every node" else [scene.node(role)]


def cut_links(role: str, scene: Scene) -> None:
    """Several times, so that some cut falls between a write and its response."""
    nodes = linked_nodes(role, scene)
    for _ in range(4):
        for node in nodes:
            node.kill("relay")
            node.revive("relay")
        scene.linger(0.3, 1)


def stall_links(role: str, scene: Scene) -> None:
    """What the proxy has given up on by then arrives late."""
    for node in linked_nodes(role, scene):
        node.freeze("relay")
    scene.linger(1, 13)


def lose_responses(role: str, scene: Scene) -> None:
    nodes = linked_nodes(role, scene)
    scene.group.machines.router.drop(nodes, scene.group.proxies)
    scene.linger(0.5, 3)
    for node in nodes:
        node.kill("relay")


def fill_disk(role: str, scene: Scene) -> None:
    group = scene.group
    victim = group.leader() if role == "proxy" else scene.node(role)
    group.filled = victim if victim in group.nodes else None
    # Checkpoints and old segments of the log free some blocks.
    for _ in range(10):
        group.machines.disks[victim].fill()
        scene.linger(0.4, 0.6)


def move_under_wrappers(scene: Scene) -> None:
    """Wraps the bare nodes one by one. In between, one that has a wrapper is restarted, and then killed."""
    group = scene.group
    first, second, third = scene.random.sample(group.nodes, 3)

    wrap(first, scene)
    first.terminate("wrapper")
    first.revive()
    scene.until_whole()

    wrap(second, scene)
    group.machines.kill(first)
    scene.until_served()
    first.revive()
    scene.until_whole()

    wrap(third, scene)
    kill_leader(scene)


def wrap(node: Machine, scene: Scene) -> None:
    scene.group.must("wait")
    scene.group.must("node", "maintenance", address(node))
    node.terminate("service", code=-15)
    del node.commands["service"]
    scene.group.wrap(node)
    scene.group.must("node", "end-maintenance", address(node))
    scene.until_whole()
