"""Load generation for bench_scale.py: Deployments and preloaded pods."""

import asyncio
import uuid
from collections.abc import Iterator
from dataclasses import dataclass
from typing import Any

import orjson
from bench_apiserver import cpu_s

from pybernetes.api.apps_v1 import Deployment
from pybernetes.api.core_v1 import Node, Pod
from pybernetes.client.objects import ObjectsClient
from pybernetes.cluster.pki import layout
from pybernetes.cluster.spec import ClusterSpec
from pybernetes.component.rpc.channel import dial
from pybernetes.component.tls import TlsFiles
from pybernetes.machinery.resource import Json
from pybernetes.rpc.etcd import rpc_pb2 as pb
from pybernetes.rpc.etcd import rpc_pb2_grpc as pb_grpc
from tests.support.local_cluster import LocalCluster

NAMESPACE = "default"
PODS_KEY = f"/registry/pods/{NAMESPACE}/"
POLL_S = 0.1
PUTS, CONCURRENCY = 100, 8
"""Puts per transaction, and concurrent transactions."""


@dataclass(frozen=True, slots=True)
class CpuUsage:
    """A snapshot of the CPU seconds used by each process of a cluster."""

    seconds: dict[str, float]

    @classmethod
    def now(cls, cluster: LocalCluster) -> CpuUsage:
        """Take a snapshot."""
        return cls({name: cpu_s(each["pid"]) for name, each in cluster.processes().items()})

    def since(self, before: CpuUsage, *, each: float) -> str:
        """Format the CPU milliseconds used since `before`, divided by `each`, largest first."""
        spent = {
            name: (now_s - before.seconds.get(name, 0)) / each * 1e3
            for name, now_s in self.seconds.items()
        }
        ranked = sorted(spent.items(), key=lambda pair: -pair[1])
        details = ", ".join(f"{name} {ms:.2f}" for name, ms in ranked if ms >= 0.005)
        return f"{sum(spent.values()):.2f} ms ({details})"


def deployment(name: str, replicas: int) -> Json:
    """Return a Deployment with the default strategy."""
    labels = {"app": name}
    container = {
        "name": "main",
        "image": "none",
        "resources": {"requests": {"cpu": "10m", "memory": "16Mi"}},
    }
    pods = {"metadata": {"labels": labels}, "spec": {"containers": [container]}}
    spec = {"replicas": replicas, "selector": {"matchLabels": labels}, "template": pods}
    return {"metadata": {"name": name}, "spec": spec}


def restarted(when: str) -> Json:
    """Return the patch that `kubectl rollout restart` sends."""
    return {"spec": {"template": {"metadata": {"annotations": {"restartedAt": when}}}}}


async def rolled_out(client: ObjectsClient, name: str) -> None:
    """Wait until all pods of a Deployment are updated and available."""
    while True:
        deployment = await client.get(Deployment, name, NAMESPACE)
        status = deployment.status
        desired = deployment.spec.replicas
        counts = {status.replicas, status.updated_replicas, status.available_replicas}
        if status.observed_generation == deployment.metadata.generation and counts == {desired}:
            return
        await asyncio.sleep(POLL_S)


async def fill(client: ObjectsClient, spec: ClusterSpec, count: int) -> None:
    """Write `count` copies of a running pod directly into the store; the API would be slow."""
    container = {"name": "main", "image": "none"}
    tree = {"metadata": {"name": "model"}, "spec": {"containers": [container]}}
    await client.create(Pod, tree, NAMESPACE)
    while (await client.get(Pod, "model", NAMESPACE)).status.phase != "Running":  # noqa: ASYNC110
        await asyncio.sleep(POLL_S)
    nodes = [node for node in (await client.list(Node)).items if node.spec.provider_id]
    ca_dir = spec.pki / "etcd"
    name = layout.STORE_PROBE
    tls = TlsFiles(ca_dir / "ca.crt", ca_dir / f"{name}.crt", ca_dir / f"{name}.key")
    async with dial(f"127.0.0.1:{spec.ports['store-1']}", tls) as channel:
        store: Any = pb_grpc.KVStub(channel)
        response = await store.Range(pb.RangeRequest(key=f"{PODS_KEY}model".encode()))
        copies = _copies(orjson.loads(response.kvs[0].value), nodes, count)

        async def put() -> None:
            while puts := [each for _, each in zip(range(PUTS), copies, strict=False)]:
                await store.Txn(pb.TxnRequest(success=puts))

        async with asyncio.TaskGroup() as tasks:
            for _ in range(CONCURRENCY):
                tasks.create_task(put())
    await client.delete(Pod, "model", NAMESPACE, grace_period_s=0)


def _copies(model: Json, nodes: list[Node], count: int) -> Iterator[pb.RequestOp]:
    """Yield the puts of `count` pods, spread over the nodes."""
    for number in range(count):
        node = nodes[number % len(nodes)]
        name = f"running-{number}"
        network = node.spec.pod_cidr.rpartition(".")[0]
        address = f"{network}.{2 + number // len(nodes)}"
        tree = {
            **model,
            "metadata": {**model["metadata"], "name": name, "uid": str(uuid.uuid4())},
            "spec": {**model["spec"], "nodeName": node.metadata.name},
            "status": {**model["status"], "podIP": address, "podIPs": [{"ip": address}]},
        }
        key = f"{PODS_KEY}{name}".encode()
        yield pb.RequestOp(request_put=pb.PutRequest(key=key, value=orjson.dumps(tree)))
