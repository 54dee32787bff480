"""A cluster with three control-plane machines, on our store or on etcd, and operations on it."""

import json
from collections.abc import Sequence
from pathlib import Path

from pybernetes.cluster.plan import store_environment

from .clusters import form_cluster, join, load_busybox
from .etcd import Etcd
from .lab import Lab, Machine

CONTROL_PLANE = 3
OURS, ETCD = STORES = ("ours", "etcd")
SUBNET_OF = (0, 0, 1)
"""The subnet of each machine, chosen to cover both same-subnet and routed traffic.

The pattern repeats for workers.
"""


class HaCluster:
    """The machines m1, m2, ...; those after the third are workers."""

    def __init__(
        self,
        lab: Lab,
        size: int = CONTROL_PLANE,
        store: str = OURS,
        *,
        up_flags: Sequence[str] = (),
        programs: Sequence[Path] = (),
    ) -> None:
        """Form the cluster, and load the busybox image with `programs` on each machine."""
        self.lab = lab
        self.machines = [
            lab.add(f"m{slot + 1}", SUBNET_OF[slot % len(SUBNET_OF)]) for slot in range(size)
        ]
        """The machines by slot index; a replacement takes its predecessor's slot."""
        self._programs = programs
        self._etcd = Etcd(lab.directory / "etcd", self.control_plane) if store == ETCD else None
        flags = (*up_flags, *(self._etcd.up_flags if self._etcd else ()))
        form_cluster(self.control_plane, self.machines[CONTROL_PLANE:], *flags)
        load_busybox(*self.machines, programs=programs)

    @property
    def control_plane(self) -> list[Machine]:
        """The machines with an API server."""
        return self.machines[:CONTROL_PLANE]

    def start(self, machine: Machine) -> None:
        """Boot a machine and start its services; return when they are ready."""
        machine.boot()
        if self._etcd and machine in self.control_plane:
            self._etcd.start(machine)
        machine.pybernetes("up")

    def replace(self, old: Machine, *, same_address: bool) -> Machine:
        """Remove a machine that is off, and join a new one.

        With etcd it always has the same address, because the API servers are configured with it.
        """
        name = f"m{len(self.lab.machines) + 1}"
        is_control_plane = old in self.control_plane
        through = next(each for each in self.control_plane if each.is_on)
        through.pybernetes("remove", old.name)
        if same_address or self._etcd:
            new = self.lab.replace(old, name)
        else:
            new = self.lab.add(name, old.port.subnet)
        if self._etcd and is_control_plane:
            self._etcd.replace(old, new, through)
        self.machines[self.machines.index(old)] = new
        join(new, through, control_plane=is_control_plane)
        load_busybox(new, programs=self._programs)
        return new

    def store_leader(self) -> Machine | None:
        """Return the machine whose store member reports itself as the leader. Needs `etcdctl`."""
        for machine in self.control_plane:
            env = self._etcd.etcdctl_env(machine) if self._etcd else store_environment(machine.spec)
            env = {name: value for name, value in env.items() if name.startswith("ETCDCTL_")}
            (status,) = json.loads(machine.run("etcdctl", "endpoint", "status", "-w=json", env=env))
            if status["Status"].get("leader") == status["Status"]["header"]["member_id"]:
                return machine
        return None
