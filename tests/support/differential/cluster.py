"""One side of the comparison: a store, an API server and controllers, and watches on them.

Many histories share a cluster. Each has a prefix, with which the names of its namespaces and
cluster-scoped objects begin. Nothing is cleaned up between them.
"""

import asyncio
import signal
import subprocess
import sys
import time
from collections.abc import AsyncIterator, Callable, Iterator
from contextlib import AsyncExitStack, asynccontextmanager, contextmanager
from pathlib import Path
from typing import Any

import aiohttp
import orjson

from pybernetes.component.tls import client_ssl_context
from pybernetes.machinery import releases
from pybernetes.testing.ports import free_port
from tests.support import kube_apiserver
from tests.support.apiserver_process import ADMIN, ApiServerProcess
from tests.support.waiting import until

from . import crds
from .steps import RESOURCES, SHARED_NODE, Json, path_of, pod_template

CONTROLLERS = ",".join(
    f"{name}-controller"
    for name in (
        "garbage-collector",
        "namespace",
        "deployment",
        "replicaset",
        "statefulset",
        "daemonset",
        "job",
        "ttl-after-finished",
        "disruption",
        "resourcequota",
        "endpointslice",
        "endpoints",
        "taint-eviction",
        "pod-garbage-collector",
        "persistentvolume-binder",
        "persistentvolume-protection",
        "persistentvolumeclaim-protection",
        "horizontal-pod-autoscaler",
    )
)
RESYNC_S = 3
"""kube-controller-manager leaves some work on PVs, quotas and HPAs to a periodic resync."""
NODE_GRACE_S = 4
"""After a stall of the control plane, ours evicts nothing from a lost node for this long."""
PROBE_INTERVAL_S = 0.3
PROBE_TIMEOUT_S = 120
LINE_BYTES_MAX = 1 << 20
CRDS = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions"

Handler = Callable[[Json, bool], None]
"""Takes a changed object, and whether it was deleted."""


class Cluster:
    """Sends requests, and passes each watch event to the handler of its object's prefix."""

    def __init__(
        self, session: aiohttp.ClientSession, controllers: subprocess.Popen[bytes]
    ) -> None:
        self._session = session
        self._controllers = controllers
        self._pauses = 0
        self.handlers: dict[str, Handler] = {"probe": self._probe_changed}
        self.caught_up_s = 0.0
        """The controllers have seen the writes before this time. It lags on a busy machine."""
        self._probed = asyncio.Event()

    @contextmanager
    def paused(self) -> Iterator[None]:
        """Stop the controllers for a moment. To other histories, they only lag."""
        self._pauses += 1
        self._controllers.send_signal(signal.SIGSTOP)
        try:
            yield
        finally:
            self._pauses -= 1
            if not self._pauses:
                self._controllers.send_signal(signal.SIGCONT)

    async def request(self, method: str, path: str, body: Any = None) -> tuple[int, Json]:
        media = "application/merge-patch+json" if method == "PATCH" else "application/json"
        async with self._session.request(
            method, path, data=orjson.dumps(body), headers={"Content-Type": media}
        ) as response:
            return response.status, orjson.loads(await response.read())

    async def watch(self, kind: str) -> None:
        """Watch for good. A server ends the watch of a client that has fallen behind."""
        path = f"{path_of(kind)}?watch=true&timeoutSeconds=86400"
        version = "0"
        while True:
            async with self._session.get(f"{path}&resourceVersion={version}") as response:
                async for line in response.content:
                    event = orjson.loads(line)
                    assert event.get("type") in ("ADDED", "MODIFIED", "DELETED"), event
                    meta = event["object"]["metadata"]
                    version = meta["resourceVersion"]
                    prefix = (meta.get("namespace") or meta["name"]).partition("-")[0]
                    if handler := self.handlers.get(prefix):
                        handler(event["object"], event["type"] == "DELETED")

    async def probe(self) -> None:
        """Change a ReplicaSet again and again, to measure how far the controllers lag."""
        await self.request("POST", path_of("Node"), {"metadata": {"name": SHARED_NODE}})
        await self.request("POST", path_of("Namespace"), {"metadata": {"name": "probe"}})
        spec = {"replicas": 0, "selector": {"matchLabels": {"app": "x"}}}
        probe = {"metadata": {"name": "probe"}, "spec": {**spec, "template": pod_template("x")}}
        await self.request("POST", path_of("ReplicaSet", "probe"), probe)
        started_s = 0.0
        for count in range(1, sys.maxsize):
            await asyncio.wait_for(self._probed.wait(), PROBE_TIMEOUT_S)
            self.caught_up_s = started_s
            await asyncio.sleep(PROBE_INTERVAL_S)
            self._probed.clear()
            started_s = time.monotonic()
            change = {"spec": {"minReadySeconds": count}}
            await self.request("PATCH", path_of("ReplicaSet", "probe", "probe"), change)

    def _probe_changed(self, obj: Json, _: bool) -> None:
        if obj["status"].get("observedGeneration", 0) == obj["metadata"].get("generation"):
            self._probed.set()


@asynccontextmanager
async def both(directory: Path) -> AsyncIterator[tuple[Cluster, Cluster]]:
    """Run ours and the reference; ours emulates the reference's release."""
    async with AsyncExitStack() as running:
        real = kube_apiserver.Reference(directory / "reference", "etcd")
        manager = Path(kube_apiserver.controller_manager() or "")
        real.path = str(manager.with_name("kube-apiserver"))  # of the same release
        real.store_flags = ("--unsafe-no-fsync",)
        real.flags = ("--enable-priority-and-fairness=false",)
        _start(real, running)
        version = f"1.{releases.minor_of(real.request('GET', '/version')[1]['gitVersion'])}"
        ours = ApiServerProcess(directory / "ours", "pybernetes")
        ours.flags = (f"--emulated-version={version}", "--addons=false")
        _start(ours, running)
        clusters = []
        for server, command in ((ours, _ours(ours, version)), (real, _reference(real, manager))):
            log = running.enter_context((server.directory / "controller.log").open("ab"))
            process = running.enter_context(subprocess.Popen(command, stdout=log, stderr=log))
            running.callback(process.kill)
            clusters.append(Cluster(await running.enter_async_context(_session(server)), process))
        tasks = await running.enter_async_context(asyncio.TaskGroup())
        for cluster in clusters:
            for work in (cluster.probe(), *map(cluster.watch, RESOURCES)):
                running.callback(tasks.create_task(work).cancel)
        yield clusters[0], clusters[1]


def _start(server: ApiServerProcess, running: AsyncExitStack) -> None:
    running.callback(server.stop_all)
    server.start_store()
    server.start_apiserver()
    # before the controllers start: kube-controller-manager looks for new kinds only every 30 s
    for kind in crds.VERSIONS:
        status, reply = server.request("POST", CRDS, crds.definition(kind))
        assert status == 201, reply
    until(lambda: {server.request("GET", path_of(kind))[0] for kind in crds.VERSIONS}, {200})


def _session(server: ApiServerProcess) -> aiohttp.ClientSession:
    return aiohttp.ClientSession(
        f"https://127.0.0.1:{server.port}",
        connector=aiohttp.TCPConnector(ssl=client_ssl_context(server.certificates[ADMIN])),
        timeout=aiohttp.ClientTimeout(),
        read_bufsize=LINE_BYTES_MAX,
    )


def _ours(server: ApiServerProcess, version: str) -> list[str]:
    tls = server.certificates["kube-apiserver"]
    return [
        str(Path(sys.executable).with_name("pybernetes-controller")),
        f"--listen=127.0.0.1:{free_port()}",
        f"--apiserver=127.0.0.1:{server.grpc_port}",
        "--leader-elect=false",
        f"--controllers={CONTROLLERS}",
        f"--emulated-version={version}",
        f"--node-monitor-grace-s={NODE_GRACE_S}",
        f"--horizontal-pod-autoscaler-sync-period-s={RESYNC_S}",
        f"--tls-ca={tls.ca}",
        f"--tls-cert={tls.cert}",
        f"--tls-key={tls.key}",
    ]


def _reference(server: ApiServerProcess, manager: Path) -> list[str]:
    return [
        str(manager),
        f"--kubeconfig={server.environment()['KUBECONFIG']}",
        f"--controllers={CONTROLLERS}",
        "--leader-elect=false",
        "--secure-port=0",
        "--kube-api-qps=100000",
        "--kube-api-burst=100000",
        f"--pvclaimbinder-sync-period={RESYNC_S}s",
        f"--resource-quota-sync-period={RESYNC_S}s",
        f"--horizontal-pod-autoscaler-sync-period={RESYNC_S}s",
    ]
