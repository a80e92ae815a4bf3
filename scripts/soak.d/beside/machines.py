"""The machines on which one group after another runs, and what can happen to them."""

from disk import Disk
from testbed.machine import Machine
from testbed.network import Router
from testbed.soak import Run


class Machines:
    def __init__(self, run: Run) -> None:
        self.router = Router()
        names = ["node1", "node2", "node3", "proxy1", "proxy2", "proxy3", "redis"]
        self.all = [Machine(name, number, run.logs, run.data / name) for number, name in enumerate(names, 1)]
        self.nodes, self.proxies, self.store = self.all[:3], self.all[3:6], self.all[6]
        self.disks = {machine: Disk(machine.disk) for machine in self.all}

    def clear(self) -> None:
        """Leaves each with an empty disk, and without programs."""
        self.router.restore()
        for machine in self.all:
            machine.kill()
            machine.commands.clear()
        for machine in self.all:
            self.disks[machine].format()
            machine.reboot()

    def kill(self, *victims: Machine) -> None:
        # None may see the others go.
        for machine in victims:
            machine.freeze()
        for machine in victims:
            machine.kill()

    def cut_power(self, *victims: Machine) -> None:
        for machine in victims:
            machine.freeze()
        for machine in victims:
            self.disks[machine].lose_power()
        for machine in victims:
            machine.kill()
            self.disks[machine].regain_power()
            machine.reboot()

    def mend(self) -> None:
        """Ends every fault, and starts what was killed."""
        self.router.restore()
        for machine in self.all:
            self.disks[machine].make_room()
            machine.wake()
            machine.revive()
