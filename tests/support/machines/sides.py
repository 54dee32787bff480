"""The sides of a comparison with Kubernetes: one-node clusters, each on a lab machine.

    ours = Ours(is_rootless=True)
    reference = Reference()
    with running(directory, ours, reference, images=[archive]):
        ours.machine.kubectl("get", "pods")

Needs the requirements `root` and `kubelet`, and `coredns` for kind's network. The directory's path
must be short enough for the kubelet's sockets, which pytest's `tmp_path` is not.
"""

import json
from abc import ABC, abstractmethod
from collections.abc import Iterator, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager
from functools import cache
from pathlib import Path
from subprocess import check_output
from typing import Any

from pybernetes.machinery import releases
from tests.support.rootless_user import NO_USER_NAMESPACES, rootless_user
from tests.support.waiting import until

from . import kind_network
from .api import NAMESPACE, local_request
from .docker import start_docker
from .kubernetes_machine import NODE, SERVICE_CIDR, KubernetesMachine, programs
from .lab import Lab, Machine

KUBELET_CONFIGURATION = {
    "apiVersion": "kubelet.config.k8s.io/v1beta1",
    "kind": "KubeletConfiguration",
    "evictionHard": {},  # the host's disk may be fuller than a kubelet's defaults allow
}
PODS_MAX = 250
"""The reference's node has one /24 for its pods."""


class Side(ABC):
    """A cluster whose only node is `NODE`. It has a machine while it is `running`."""

    machine: Machine

    @abstractmethod
    def install(self, lab: Lab, name: str, stack: ExitStack) -> None:
        """Add the machine to the lab, and any cleanup to the stack."""

    @abstractmethod
    def up(self) -> None:
        """Start the cluster, also after a reboot of its machine."""

    @abstractmethod
    def load(self, archive: bytes) -> None:
        """Load an image."""

    def request(self, method: str, path: str, body: Any = None) -> tuple[int, bytes]:
        """Send a request to the API server as an administrator; see `local_request`."""
        return local_request(self.machine, method, path, body)

    def prepare(self, images: Sequence[bytes]) -> None:
        """Start the cluster for the first time; return once it can run pods of the images."""
        self.up()
        for archive in images:
            self.load(archive)
        namespace = f"/api/v1/namespaces/{NAMESPACE}"
        until(lambda: self.request("GET", f"{namespace}/serviceaccounts/default")[0], 200)
        until(lambda: self.request("GET", f"{namespace}/configmaps/kube-root-ca.crt")[0], 200)
        self.machine.kubectl("wait", f"node/{NODE}", "--for=create")
        self.machine.kubectl("wait", f"node/{NODE}", "--for=condition=Ready")


class Ours(Side):
    """Pybernetes with these flags of `up`. It emulates the reference's release.

    `has_subordinate_ids` and `is_traced` describe the host of a rootless cluster. `bin` selects
    another installation. `kubelet` has fields for the node's KubeletConfiguration.
    """

    def __init__(
        self,
        *flags: str,
        is_rootless: bool = False,
        has_subordinate_ids: bool = True,
        is_traced: bool = False,
        bin: Path | None = None,
        kubelet: Mapping[str, object] | None = None,
    ) -> None:
        self.is_rootless = is_rootless
        self._has_subordinate_ids = has_subordinate_ids
        self._is_traced = is_traced
        self._flags = flags
        self._bin = bin
        self._kubelet_fields = kubelet
        self._prefix: Sequence[str] = ()

    def install(self, lab: Lab, name: str, stack: ExitStack) -> None:
        self.machine = lab.add(name)
        self.machine.bin = self._bin or self.machine.bin
        if self._kubelet_fields:
            file = self.machine.directory / "kubelet.json"
            file.write_text(json.dumps({**KUBELET_CONFIGURATION, **self._kubelet_fields}))
            self.machine.env["PYBERNETES_NODEAGENT_CONFIG"] = str(file)
        if not self.is_rootless:
            return
        user = stack.enter_context(rootless_user())
        if not self._has_subordinate_ids:
            user.set_subordinate_ids(0)
        # The lab covers parts of /proc, which forbids a user to mount another.
        self._prefix = ("unshare", "--mount-proc", *user.prefix)
        if self._is_traced:
            self._prefix = (*self._prefix, *NO_USER_NAMESPACES)
        self.machine.data_dir = user.home / "data"
        self.machine.kubeconfig = self.machine.data_dir / "kubeconfig"
        stack.callback(self._purge)

    def pybernetes(self, *arguments: str | Path) -> str:
        """Run `pybernetes` as the cluster's owner; return its standard output."""
        return self.machine.run(*self._prefix, self.machine.bin / "pybernetes", *arguments)

    def up(self) -> None:
        flags = ["--nodes=1", "--runtime=process", f"--kubernetes-version={reference_release()}"]
        if not self.is_rootless:
            flags.append(f"--service-cidr={SERVICE_CIDR}")
        self.pybernetes("up", *flags, *self._flags)

    def load(self, archive: bytes) -> None:
        path = self.machine.data_dir.with_name("image.tar")  # where the owner can read it
        path.write_bytes(archive)
        self.pybernetes("load", path)

    def _purge(self) -> None:
        """Delete a rootless cluster, but keep its logs on the machine's disk."""
        if not self.machine.data_dir.exists():
            return
        for log in self.machine.data_dir.glob("logs/*.log"):
            (self.machine.directory / log.name).write_bytes(log.read_bytes())
        self.pybernetes("down", "--purge")


class OursOnDocker(Ours):
    """Root's cluster on a machine where Docker runs; see `docker.REQUIREMENTS`."""

    def install(self, lab: Lab, name: str, stack: ExitStack) -> None:
        self.machine = lab.add_with_systemd(name)
        start_docker(self.machine)

    def up(self) -> None:
        self.pybernetes("up", "--nodes=1", f"--kubernetes-version={reference_release()}")
        node = self.machine.kubectl_json("get", "node", NODE)
        assert node["status"]["nodeInfo"]["containerRuntimeVersion"].startswith("docker://")


class Reference(Side):
    """Kubernetes, by default with `kind_network`. `kubelet` adds to its KubeletConfiguration."""

    machine: KubernetesMachine

    def __init__(
        self, kubelet: Mapping[str, object] | None = None, *, has_kind_network: bool = True
    ) -> None:
        self._kubelet = kubelet or {}
        self._has_kind_network = has_kind_network

    def install(self, lab: Lab, name: str, stack: ExitStack) -> None:
        self.machine = lab.add_with_kubernetes(name)
        self.machine.install(maxPods=PODS_MAX, **self._kubelet)
        if self._has_kind_network:
            kind_network.route_pods(self.machine)

    def up(self) -> None:
        if self._has_kind_network:
            kind_network.masquerade(self.machine)
        self.machine.up()

    def load(self, archive: bytes) -> None:
        path = self.machine.directory / "image.tar"
        path.write_bytes(archive)
        self.machine.load(path)

    def prepare(self, images: Sequence[bytes]) -> None:
        super().prepare(images)
        if self._has_kind_network:
            kind_network.deploy_dns(self.machine)


@cache
def reference_release() -> str:
    """Return the release of Kubernetes' programs, such as 1.34."""
    version = check_output([programs() / "kubelet", "--version"], text=True).split()[1]
    return f"1.{releases.minor_of(version)}"


@contextmanager
def running(directory: Path, *sides: Side, images: Sequence[bytes] = ()) -> Iterator[Lab]:
    """Run the clusters in a new lab. Their machines' disks and logs stay in the directory."""
    with Lab(directory) as lab, ExitStack() as stack:
        # A packet for an address that nobody has is lost, as it is behind a kind node.
        lab.router.run("ip", "route", "add", "blackhole", "default")
        # The router is the upstream DNS server, and refuses every query at once.
        with lab.router.network():
            Path("/proc/sys/net/ipv4/icmp_ratemask").write_text("0")
        for number, side in enumerate(sides, start=1):
            side.install(lab, f"{type(side).__name__.lower()}-{number}", stack)
        with ThreadPoolExecutor() as pool:
            for preparation in [pool.submit(side.prepare, images) for side in sides]:
                preparation.result()
        yield lab
