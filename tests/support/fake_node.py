"""A node with one pod, for which the test acts as the node agent."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

import grpc
from grpc_health.v1 import health_pb2_grpc

from pybernetes.component.rpc.health import Health
from pybernetes.rpc.node import v1_pb2_grpc as pb_grpc
from tests.support.grpc_pairs import server_credentials

from .apiserver_process import ApiServerProcess

PODS = "/api/v1/namespaces/default/pods"
NODE = "/api/v1/nodes/node-1"
POD = "talker"
_MERGE = {"Content-Type": "application/merge-patch+json"}


@asynccontextmanager
async def fake_node(
    api: ApiServerProcess, agent: pb_grpc.NodeAgentServicer, *, pod_ip: str = ""
) -> AsyncIterator[str]:
    """Serve as the agent of `node-1`, and yield the name of a pod on that node.

    The pod has the containers `one` and `two`.
    """
    server = grpc.aio.server()
    pb_grpc.add_NodeAgentServicer_to_server(agent, server)
    health = Health()
    health.set(serving=True, services=("",))
    health_pb2_grpc.add_HealthServicer_to_server(health, server)
    credentials = server_credentials(api.certificates["system:node:node-1"])
    port = server.add_secure_port("127.0.0.1:0", credentials)
    await server.start()
    try:
        await asyncio.to_thread(_create_node_and_pod, api, port, pod_ip)
        yield POD
    finally:
        await server.stop(0)
        await asyncio.to_thread(api.request, "DELETE", NODE)
        await asyncio.to_thread(api.request, "DELETE", f"{PODS}/{POD}?gracePeriodSeconds=0")


def _create_node_and_pod(api: ApiServerProcess, port: int, pod_ip: str) -> None:
    assert api.request("POST", "/api/v1/nodes", {"metadata": {"name": "node-1"}})[0] == 201
    status = {
        "addresses": [{"type": "InternalIP", "address": "127.0.0.1"}],
        "daemonEndpoints": {"kubeletEndpoint": {"Port": port}},
    }
    _patch_status(api, NODE, status)
    containers = [{"name": "one", "image": "x"}, {"name": "two", "image": "x"}]
    spec = {"containers": containers, "nodeName": "node-1"}
    body = {"metadata": {"name": POD}, "spec": spec}
    assert api.request("POST", PODS, body)[0] == 201
    if pod_ip:
        status = {"phase": "Running", "podIP": pod_ip, "podIPs": [{"ip": pod_ip}]}
        _patch_status(api, f"{PODS}/{POD}", status)


def _patch_status(api: ApiServerProcess, path: str, status: object) -> None:
    response = api.request("PATCH", f"{path}/status", {"status": status}, headers=_MERGE)
    assert response[0] == 200, response
