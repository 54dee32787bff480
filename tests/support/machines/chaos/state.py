"""Reads the state of the cluster after the faults, through each API server."""

import asyncio
import socket
from collections.abc import Iterator

from pybernetes.cluster import control
from pybernetes.cluster.spec import ClusterError
from pybernetes.machinery.resource import Json
from tests.support.chaos.history import State

from ..api import APPS, CONFIGMAPS, FAILURES, NODES, PODS, Api
from ..ha_cluster import HaCluster
from ..machine import Machine
from .workload import WEB, WEB_PORT

LISTS = {
    "ConfigMap": CONFIGMAPS,
    "Pod": PODS,
    "Deployment": f"{APPS}/deployments",
    "StatefulSet": f"{APPS}/statefulsets",
    "Node": NODES,
}
LIST_TIMEOUT_S = 3.0
CONNECT_TIMEOUT_S = 1.0


async def state_of(api: Api, cluster: HaCluster, server: Machine) -> State:
    """Return the objects that an API server lists, and the remaining problems."""
    try:
        async with asyncio.timeout(LIST_TIMEOUT_S):
            objects = [
                {**each, "kind": kind}
                for kind, path in LISTS.items()
                for each in (await api.request(server, "GET", path))["items"]
            ]
    except FAILURES as error:
        return State(unready=[f"a request that fails: {type(error).__name__}: {error}"])
    unready = await asyncio.to_thread(lambda: list(_problems(cluster, server, objects)))
    return State(objects, unready)


def _problems(cluster: HaCluster, server: Machine, objects: list[Json]) -> Iterator[str]:
    nodes = {each["metadata"]["name"] for each in objects if each["kind"] == "Node"}
    for name in sorted(nodes ^ {each.name for each in cluster.machines}):
        yield f"Node {name} to {'be deleted' if name in nodes else 'register'}"
    spec = server.spec
    try:
        status = server.call(next, control.statuses(spec, LIST_TIMEOUT_S), None)
    except ClusterError:
        status = None
    yield from control.unready(spec, status) if status else ["the supervisor"]
    for pod in objects:
        if pod["kind"] == "Pod" and pod["metadata"]["labels"]["app"] == WEB:
            address = pod["status"].get("podIP")
            if not (address and _serves(server, address, pod["metadata"]["name"])):
                yield f"a connection to pod {pod['metadata']['name']} at {address}"
                return


def _serves(client: Machine, address: str, name: str) -> bool:
    try:
        with client.call(socket.create_connection, (address, WEB_PORT), CONNECT_TIMEOUT_S) as sock:
            sock.sendall(b"GET / HTTP/1.0\r\n\r\n")
            with sock.makefile("rb") as response:
                return name.encode() in response.read()
    except OSError:
        return False
