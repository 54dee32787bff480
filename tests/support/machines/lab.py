"""A lab: machines on two subnets with a router between them. Needs root, `ip` and `nft`.

    with Lab(directory) as lab:  # in tests/integration, the fixture `lab`
        one, two = lab.add("one"), lab.add("two", subnet=1)
        form_cluster([one], [two])  # see clusters.py
        lab.cut(one, two)

The caller's namespaces are not changed, so labs can run side by side. All machines end with the
process that created them, even if it is killed.
"""

from contextlib import ExitStack
from pathlib import Path
from typing import Self

from .kubernetes_machine import KubernetesMachine
from .machine import BIN, LOG_LINES, Machine
from .router import Port, Router
from .systemd_machine import SystemdMachine

__all__ = ["Lab", "Machine"]

FIRST_HOST = 11


class Lab:
    """Machines, and the faults of the network between them."""

    def __init__(self, directory: Path) -> None:
        self.directory = directory
        self.machines: dict[str, Machine] = {}
        self.env: dict[str, str] = {}
        """Extra environment variables for the commands of all machines."""
        self.bin = BIN
        """The directory of the `pybernetes` executable for machines added later."""
        self.router = Router()
        self._dropped: list[tuple[Port | None, Port | None]] = []
        self._stack = ExitStack()
        self._stack.callback(self.router.close)

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self._stack.close()

    def add(self, name: str, subnet: int = 0) -> Machine:
        """Boot a new machine with this hostname in subnet 0 or 1."""
        return self._boot(Machine, name, Port(subnet, FIRST_HOST + len(self.machines)))

    def add_with_systemd(self, name: str, subnet: int = 0) -> SystemdMachine:
        """Boot a new machine, with systemd as its process 1."""
        return self._boot(SystemdMachine, name, Port(subnet, FIRST_HOST + len(self.machines)))

    def add_with_kubernetes(self, name: str) -> KubernetesMachine:
        """Boot a new machine that can run Kubernetes itself."""
        return self._boot(KubernetesMachine, name, Port(0, FIRST_HOST + len(self.machines)))

    def replace(self, old: Machine, name: str) -> Machine:
        """Boot a new machine, with an empty disk, at the address of one that is off."""
        assert not old.is_on, f"{old.name} is still on"
        return self._boot(Machine, name, old.port)

    def _boot[M: Machine](self, kind: type[M], name: str, port: Port) -> M:
        machine = kind(name, self.directory / name, self.router, port, self.env)
        machine.bin = self.bin
        self.machines[name] = machine
        self._stack.callback(machine.power_off)
        machine.boot()
        return machine

    def cut(self, a: Machine, b: Machine, *, one_way: bool = False) -> None:
        """Silently drop the packets from `a` to `b`, and back unless `one_way`, until `heal`."""
        self._dropped += [(a.port, b.port)] if one_way else [(a.port, b.port), (b.port, a.port)]
        self.router.drop(*self._dropped)

    def isolate(self, machine: Machine) -> None:
        """Partition a machine from all others, until `heal`."""
        self._dropped += [(machine.port, None), (None, machine.port)]
        self.router.drop(*self._dropped)

    def heal(self) -> None:
        """Undo every `cut` and `isolate`."""
        self._dropped.clear()
        self.router.drop()

    def logs(self, lines: int = LOG_LINES) -> str:
        """Return the tail of every log of every machine."""
        return "".join(machine.logs(lines) for machine in self.machines.values())
