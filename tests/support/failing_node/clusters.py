"""Clusters with the nodes HEALTHY and VICTIM, on lab machines. The victim can fail."""

import json
from abc import abstractmethod
from collections.abc import Sequence
from contextlib import ExitStack
from enum import StrEnum

from tests.support.machines import kind_network
from tests.support.machines.kubernetes_machine import DNS, KubernetesMachine
from tests.support.machines.lab import Lab, Machine
from tests.support.machines.router import INTERFACE
from tests.support.machines.sides import Ours, Side

HEALTHY = "node-1"
VICTIM = "node-2"
GRACE_S = 8
TOLERATION_S = 2
HEARTBEAT_S = 2
"""Our node agent's. A kubelet renews its Lease after a quarter of the Lease's duration."""


class Fault(StrEnum):
    """Each value is the arguments of `pybernetes node`."""

    STOP = f"stop {VICTIM}"
    PAUSE = f"pause {VICTIM}"
    ISOLATE = f"isolate {VICTIM}"
    CUT_FROM_CONTROL_PLANE = f"isolate {VICTIM} --from control-plane"


class TwoNodes(Side):
    """A side whose `machine` has the control plane."""

    outside: Machine
    """Where clients are that do not belong to the cluster."""

    @abstractmethod
    def machine_of(self, node: str) -> Machine:
        """Return the machine that has a node's processes."""

    @abstractmethod
    def cause(self, fault: Fault) -> None:
        """Make the victim fail."""

    @abstractmethod
    def heal(self) -> None:
        """End the fault."""


class OurNodes(Ours, TwoNodes):
    """Our cluster on one machine."""

    def __init__(self, *, is_rootless: bool = False) -> None:
        super().__init__("--nodes=2", is_rootless=is_rootless)

    def install(self, lab: Lab, name: str, stack: ExitStack) -> None:
        super().install(lab, name, stack)
        self.outside = self.machine
        self.machine.env["PYBERNETES_CONTROLLER_NODE_MONITOR_GRACE_S"] = str(GRACE_S)
        self.machine.env["PYBERNETES_APISERVER_DEFAULT_TOLERATION_S"] = str(TOLERATION_S)

    def machine_of(self, node: str) -> Machine:
        return self.machine

    def cause(self, fault: Fault) -> None:
        self.pybernetes("node", *fault.split())

    def heal(self) -> None:
        self.pybernetes("node", "heal")


class ReferenceNodes(TwoNodes):
    """Kubernetes with kind's network. The control plane and each node have a machine.

    CoreDNS runs beside the API server, because our faults count cluster DNS as the control plane.
    """

    machine: KubernetesMachine

    def install(self, lab: Lab, name: str, stack: ExitStack) -> None:
        self._lab = lab
        self._fault: Fault | None = None
        self.machine = lab.add_with_kubernetes(name)
        self.outside = lab.add(f"{name}-outside")
        admin = self.machine.install_control_plane()
        self._nodes: dict[str, KubernetesMachine] = {}
        for number, node in enumerate((HEALTHY, VICTIM), start=1):
            machine = lab.add_with_kubernetes(f"{name}-{node}")
            machine.node = node
            machine.pod_cidr = f"10.244.{number}.0/24"
            lease_s = 4 * HEARTBEAT_S
            machine.install_node(admin, self.machine.address, nodeLeaseDurationSeconds=lease_s)
            kind_network.route_pods(machine)
            self._nodes[node] = machine

    def up(self) -> None:
        self.machine.start_control_plane(
            apiserver_flags=[
                f"--default-not-ready-toleration-seconds={TOLERATION_S}",
                f"--default-unreachable-toleration-seconds={TOLERATION_S}",
            ],
            controller_flags=[
                f"--node-monitor-grace-period={GRACE_S}s",
                "--node-monitor-period=1s",
            ],
        )
        self._connect(self.machine)
        self._connect(self.outside)
        self._start_dns()
        for machine in self._nodes.values():
            self._start_node(machine)

    def load(self, archive: bytes) -> None:
        for machine in self._nodes.values():
            path = machine.directory / "image.tar"
            path.write_bytes(archive)
            machine.load(path)

    def machine_of(self, node: str) -> Machine:
        return self._nodes[node]

    def cause(self, fault: Fault) -> None:
        victim = self._nodes[VICTIM]
        self._fault = fault
        if fault is Fault.CUT_FROM_CONTROL_PLANE:
            self._lab.cut(victim, self.machine)
        else:
            self._lab.isolate(victim)  # the kernel of a frozen machine would still answer
        if fault is Fault.PAUSE:
            victim.freeze()
        elif fault is Fault.STOP:
            victim.power_off()

    def heal(self) -> None:
        victim = self._nodes[VICTIM]
        self._lab.heal()
        if self._fault is Fault.PAUSE:
            victim.thaw()
        elif self._fault is Fault.STOP:
            victim.boot()
            self._start_node(victim)
        self._fault = None

    def _start_node(self, machine: KubernetesMachine) -> None:
        self._connect(machine)
        kind_network.masquerade(machine)
        machine.start_node()

    def _connect(self, machine: Machine) -> None:
        """Give a machine routes to the pods of other machines.

        ARP entries are permanent, as in a cloud. Otherwise a client on the subnet of a machine
        that is off would soon get EHOSTUNREACH from its own kernel.
        """
        lines = []
        for node in self._nodes.values():
            if node is not machine:
                neighbor = f"{node.address} lladdr {node.port.mac} dev {INTERFACE}"
                lines.append(f"neighbor replace {neighbor}")
                lines.append(f"route add {node.pod_cidr} via {node.address}")
        machine.run("ip", "-batch", "-", stdin="\n".join(lines))

    def _start_dns(self) -> None:
        plugin = f"pods insecure\nkubeconfig {self.machine.kubeconfig} it"
        corefile = kind_network.COREFILE.replace("pods insecure", plugin)
        (self.machine.directory / "Corefile").write_text(corefile)
        self.machine.start("coredns")
        objects = {"apiVersion": "v1", "kind": "List", "items": _dns_service(self.machine.address)}
        self.machine.kubectl("create", "--filename=-", stdin=json.dumps(objects))


def _dns_service(address: str) -> Sequence[object]:
    """Return the Service kube-dns, and its EndpointSlice with this address."""
    metadata = {"name": "kube-dns", "namespace": "kube-system"}
    ports = [{"name": "dns", "port": 53, "protocol": "UDP"}]
    service = {
        "apiVersion": "v1",
        "kind": "Service",
        "metadata": metadata,
        "spec": {"clusterIP": DNS, "ports": ports},
    }
    endpoints = {
        "apiVersion": "discovery.k8s.io/v1",
        "kind": "EndpointSlice",
        "metadata": {**metadata, "labels": {"kubernetes.io/service-name": "kube-dns"}},
        "addressType": "IPv4",
        "ports": ports,
        "endpoints": [{"addresses": [address]}],
    }
    return [service, endpoints]
