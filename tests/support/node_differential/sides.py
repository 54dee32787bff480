"""One side of the comparison: a one-node cluster on a lab machine, and watches on its pods."""

import threading
from collections import defaultdict
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from http.client import HTTPException
from pathlib import Path
from typing import Any

import orjson

from tests.support.machines import sides
from tests.support.machines.api import NAMESPACE, local_response

from . import images
from .histories import Json

CORE = f"/api/v1/namespaces/{NAMESPACE}"
SYNC_S = 5
"""A kubelet leaves updates of volumes, deadlines and retries to a periodic sync."""
SYNC = {"syncFrequency": f"{SYNC_S}s"}


class Side:
    """A cluster. Many histories share it, each with its own pod."""

    def __init__(self, cluster: sides.Side) -> None:
        self.machine = cluster.machine
        self.versions: dict[str, list[Json]] = defaultdict(list)
        """Every version of each pod, by name."""
        self.events: dict[str, dict[str, Json]] = defaultdict(dict)
        """By the pod's name and their own."""
        self.rebooted: set[str] = set()
        """The pods that are older than the last reboot."""
        self._cluster = cluster
        self._resource_versions = {"pods": "", "events": ""}

    def request(self, method: str, path: str, body: Any = None) -> tuple[int, bytes]:
        """Send a request for a path in the namespace."""
        return self._cluster.request(method, f"{CORE}/{path}", body)

    def watch(self) -> None:
        """Watch the cluster until its machine is powered off."""
        for kind in self._resource_versions:
            threading.Thread(target=self._watch, args=(kind,), daemon=True).start()

    def reboot(self) -> None:
        """Cut the power, and start again."""
        self.rebooted = {name for name, versions in [*self.versions.items()] if versions}
        self.machine.power_off()
        self.machine.boot()
        self._cluster.up()
        self.watch()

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
    """Run ours and the reference. Ours is strict, unless `bin` has another, older `pybernetes`."""
    kubelet = {
        **SYNC,
        "featureGates": {"ContainerRestartRules": True},  # as from 1.35 on, which our node follows
    }
    own = sides.Ours("--strict" if bin is None else "--images=always", kubelet=SYNC, bin=bin)
    real = sides.Reference(kubelet, has_kind_network=False)
    with sides.running(directory, own, real, images=images.archives()):
        ours = Side(own)
        reference = Side(real)
        ours.watch()
        reference.watch()
        yield ours, reference
