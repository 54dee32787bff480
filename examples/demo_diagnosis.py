"""Ends a step of demo.py that cannot succeed, with the explanation of `pybernetes why`."""

import asyncio
import time
from collections.abc import Awaitable
from contextlib import suppress
from pathlib import Path

from demo_api import NAMESPACE, DemoError

from pybernetes.api.apps_v1 import Deployment, StatefulSet
from pybernetes.api.core_v1 import Service
from pybernetes.cli.why.report import addresses_of
from pybernetes.client.connection import open_connection
from pybernetes.cluster import hints
from pybernetes.cluster.spec import ClusterSpec
from pybernetes.diagnosis import lookup, report
from pybernetes.diagnosis.core import findings
from pybernetes.diagnosis.core.findings import Finding, Ref
from pybernetes.machinery.errors import ApiError

OBJECTS = ((StatefulSet, "guestbook-db"), (Deployment, "guestbook"), (Service, "guestbook"))
HOPELESS = ("ImagePullBackOff", "ErrImageNeverPull", "CreateContainerError", "VolumeNodeNotFound")
"""The reasons of the findings that end the demo at once."""
PATIENCE_S = 30
"""How long any other error may last. Pods that are starting have some, such as failed probes."""
INTERVAL_S = 1
TIMEOUT_S = 10


class Stuck(DemoError):
    """A step cannot succeed. The message is the diagnosis."""


class Diagnosis:
    """Examines the guestbook's objects. `spec` is None unless the cluster is local."""

    def __init__(self, kubeconfig: Path, spec: ClusterSpec | None) -> None:
        self._kubeconfig = kubeconfig
        self._spec = spec

    async def watch[T](self, step: Awaitable[T]) -> T:
        """Return the result of a step that causes no error on purpose. Raises Stuck in a group."""
        async with asyncio.TaskGroup() as tasks:
            watcher = tasks.create_task(self._raise_when_stuck())
            result = await step
            watcher.cancel()
        return result

    async def explain(self) -> str:
        """Return what `why` says now; empty if it finds nothing."""
        return self._format(await self._examine())

    async def _raise_when_stuck(self) -> None:
        since_s: dict[str, float] = {}  # when each current error appeared, by its summary
        while True:
            await asyncio.sleep(INTERVAL_S)
            errors = [found for found in await self._examine() if found.severity == findings.ERROR]
            now_s = time.monotonic()
            since_s = {error.summary: since_s.get(error.summary, now_s) for error in errors}
            if hopeless := [error for error in errors if error.reason in HOPELESS]:
                raise Stuck(self._format(hopeless))
            if since_s and now_s - min(since_s.values()) > PATIENCE_S:
                raise Stuck(self._format(errors))

    async def _examine(self) -> list[Finding]:
        # The objects may not exist yet. If the API server is down, the step's own calls report it.
        with suppress(ApiError, TimeoutError):
            async with asyncio.timeout(TIMEOUT_S), open_connection(self._kubeconfig) as connection:
                objects = {}
                for kind, name in OBJECTS:
                    tree = await lookup.get(connection.client, kind.resource, name, NAMESPACE)
                    objects[Ref.to(kind.resource, NAMESPACE, name)] = tree
                faults = self._spec.faults if self._spec else None
                addresses = addresses_of(self._spec)
                result = await report.of_objects(connection, addresses, objects, faults=faults)
                return result.findings
        return []

    def _format(self, found: list[Finding]) -> str:
        text = "\n\n".join(map(findings.format, found))
        return hints.for_cluster(text, self._spec.data_dir) if self._spec else text
