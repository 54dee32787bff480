"""One side of the comparison: a one-node cluster on a lab machine, and watches on its pods."""

import threading
from collections import defaultdict
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress
from http.client import HTTPException
from pathlib import Path
from typing import Any

import orjson

from pybernetes.machinery import releases
from tests.support.machines.api import NAMESPACE, local_request, local_response
from tests.support.machines.kubernetes_machine import (
    NODE,
    SERVICE_CIDR,
    KubernetesMachine,
    programs,
)
from tests.support.machines.lab import Lab, Machine
from tests.support.waiting import until

from . import images
from .histories import Json

CORE = f"/api/v1/namespaces/{NAMESPACE}"
SYNC_S = 5
"""A kubelet leaves updates of volumes, deadlines and retries to a periodic sync."""


class Side:
    """A cluster. Many histories share it, each with its own pod."""

    def __init__(self, machine: Machine, release: str = "") -> None:
        self.machine = machine
        self.versions: dict[str, list[Json]] = defaultdict(list)
        """Every version of each pod, by name."""
        self.events: dict[str, dict[str, Json]] = defaultdict(dict)
        """By the pod's name and their own."""
        self.rebooted: set[str] = set()
        """The pods that are older than the last reboot."""
        self._release = release
        self._resource_versions = {"pods": "", "events": ""}

    def request(self, method: str, path: str, body: Any = None) -> tuple[int, bytes]:
        """Send a request for a path in the namespace."""
        return local_request(self.machine, method, f"{CORE}/{path}", body)

    def up(self) -> None:
        """Start the cluster, and watch it until its machine is powered off."""
        if isinstance(self.machine, KubernetesMachine):
            self.machine.up()
        else:
            self.machine.pybernetes(
                "up",
                "--nodes=1",
                "--runtime=process",
                "--images=always",
                f"--kubernetes-version={self._release}",
                f"--service-cidr={SERVICE_CIDR}",
            )
        for kind in self._resource_versions:
            threading.Thread(target=self._watch, args=(kind,), daemon=True).start()

    def prepare(self) -> None:
        """Start the cluster for the first time, with the images."""
        self.up()
        for content in images.archives():
            (archive := self.machine.directory / "image.tar").write_bytes(content)
            if isinstance(self.machine, KubernetesMachine):
                self.machine.load(archive)
            else:
                self.machine.pybernetes("load", archive)
        for path in ("serviceaccounts/default", "configmaps/kube-root-ca.crt"):
            until(lambda path=path: self.request("GET", path)[0], 200)  # type: ignore[misc]
        self.machine.kubectl("wait", f"node/{NODE}", "--for=create")
        self.machine.kubectl("wait", f"node/{NODE}", "--for=condition=Ready")

    def reboot(self) -> None:
        """Cut the power, and start again."""
        self.rebooted = {name for name, versions in [*self.versions.items()] if versions}
        self.machine.power_off()
        self.machine.boot()
        self.up()

    def _watch(self, kind: str) -> None:
        """A server ends a watch that it cannot resume; the next one lists the current objects."""
        with suppress(OSError, HTTPException, AssertionError):  # the machine is off
            while True:
                query = f"watch=true&resourceVersion={self._resource_versions[kind]}"
                with local_response(self.machine, "GET", f"{CORE}/{kind}?{query}") as response:
                    for line in response:
                        self._record(kind, orjson.loads(line))

    def _record(self, kind: str, event: Json) -> None:
        obj = event["object"]
        self._resource_versions[kind] = obj["metadata"].get("resourceVersion", "")
        if obj["kind"] == "Pod":
            self.versions[obj["metadata"]["name"]].append(obj)
        elif obj["kind"] == "Event" and obj.get("source", {}).get("component") == "kubelet":
            self.events[obj["involvedObject"]["name"]][obj["metadata"]["name"]] = obj


@contextmanager
def both(directory: Path, bin: Path | None = None) -> Iterator[tuple[Side, Side]]:
    """Run ours and the reference; ours emulates the reference's release."""
    with Lab(directory) as lab, ThreadPoolExecutor() as pool:
        lab.bin = bin or lab.bin
        own = lab.add("ours")
        real = lab.add_with_kubernetes("reference")
        gates = {"ContainerRestartRules": True}  # as from 1.35 on; our node follows the newest
        real.install(syncFrequency=f"{SYNC_S}s", maxPods=250, featureGates=gates)
        release = f"1.{releases.minor_of(real.run(programs() / 'kubelet', '--version').split()[1])}"
        sides = Side(own, release), Side(real)
        [*pool.map(Side.prepare, sides)]
        yield sides
