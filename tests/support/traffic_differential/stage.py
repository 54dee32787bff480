"""The Service and the pods of one history on one side, and the steps that change them."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

from pybernetes.linux import high_ports
from tests.support.waiting import eventually

from . import manifests
from .api import SERVICES, SLICES, Json
from .cluster import OUTSIDE_IPS, Cluster
from .manifests import SERVICE_NAME_LABEL, TARGET_PORT, Identity
from .network import Address, Network
from .pods import Pod
from .servers import Server
from .steps import (
    NODE,
    Behavior,
    Change,
    DeleteService,
    Front,
    History,
    Protocol,
    Remove,
    Service,
    SetEndpoints,
    SetReady,
    SetSelected,
    Terminate,
)

MISSING_PORT = 8999


class Stage:
    def __init__(self, cluster: Cluster, history: History, identity: Identity) -> None:
        self.cluster = cluster
        self.protocol = history.protocol
        self.identity = identity
        self.pods: dict[str, Pod] = {}
        """By their names in the history."""
        self.servers: dict[str, Server] = {}
        """By the pod's IP."""
        self.service = Service()
        self.cluster_ip = ""
        self._history = history
        self._load_balancer_ip = ""
        self._has_controller_slices = False
        self._is_settled = True

    def network_of(self, client: str) -> Network:
        return self.cluster.node if client == NODE else self.pods[client].network

    def server_of(self, pod: str) -> Server:
        return self.servers[self.pods[pod].ip]

    def name_of(self, ip: str) -> str:
        """Return what the history calls the owner of an address."""
        names = {pod.ip: name for name, pod in self.pods.items()}
        names[self.cluster_ip] = Front.CLUSTER_IP
        return names.get(ip, f"the stranger {ip}")

    def address_of(self, client: str, front: Front) -> Address:
        """Return a client's address for a front that needs no DNS."""
        ip, port = {
            Front.CLUSTER_IP: (self.cluster_ip, self.service.port),
            Front.MISSING_PORT: (self.cluster_ip, MISSING_PORT),
            Front.NODE_PORT: (self.cluster.node_ip, self.identity.node_port),
            Front.LOOPBACK_NODE_PORT: ("127.0.0.1", self.identity.node_port),
            Front.LOAD_BALANCER: (self._load_balancer_ip, self.service.port),
            Front.EXTERNAL_IP: (self.identity.external_ip, self.service.port),
        }[front]
        if client == NODE and self.cluster.is_rootless:  # see docs/rootless.md#network
            ip = high_ports.on_loopback(ip) if ip == self.cluster_ip else ip
            port += high_ports.OFFSET if port < high_ports.UNPRIVILEGED_PORT_START else 0
        return ip, port

    async def set_up(self) -> None:
        async def borrow(name: str, service: str) -> None:
            self.pods[name] = await self.cluster.pods.borrow(service)

        async with asyncio.TaskGroup() as group:
            for name in self._history.backends:
                group.create_task(borrow(name, self.identity.name))
            for name in self._history.clients:
                group.create_task(borrow(name, ""))

    async def tear_down(self) -> None:
        for server in self.servers.values():
            server.close()
        api = self.cluster.api
        await api.request("DELETE", f"{SERVICES}/{self.identity.name}")
        await api.request("DELETE", f"{SERVICES}/{self.identity.alias}")
        await api.request("DELETE", f"{SLICES}/{self.identity.name}")
        for pod in self.pods.values():
            await self.cluster.pods.give_back(pod)

    async def change(self, step: Change) -> None:
        self._is_settled = False
        api = self.cluster.api
        pods = self.cluster.pods
        name = self.identity.name
        match step:
            case Service():
                await self._write_service(step)
            case DeleteService():
                self._has_controller_slices = False
                await api.request("DELETE", f"{SERVICES}/{name}")
                await eventually(lambda: api.request("GET", f"{SERVICES}/{name}"), {})
            case SetEndpoints():
                ips = OUTSIDE_IPS | {target: pod.ip for target, pod in self.pods.items()}
                endpoints = manifests.endpoint_slice(name, step.endpoints, ips, self.protocol)
                await api.write(SLICES, endpoints)
            case SetReady():
                await pods.set_ready(self.pods[step.pod], step.is_ready)
            case SetSelected():
                await pods.set_service(self.pods[step.pod], name if step.is_selected else "")
            case Terminate():
                await pods.terminate(self.pods[step.pod])
            case Remove():
                self.server_of(step.pod).close()
                await pods.remove(self.pods[step.pod])

    async def settle(self) -> None:
        """Wait until the EndpointSlice controller, and then the proxy, have seen all changes."""
        if self._is_settled:
            return
        if self._has_controller_slices:
            await eventually(self._listed_endpoints, self._expected_endpoints())
        await self.cluster.barrier.wait()
        if self.protocol is Protocol.UDP or self._history.uses_dns:
            # kube-proxy deletes stale UDP flows only after it has written its rules. CoreDNS has
            # watches of its own, for which a round leaves a second.
            await self.cluster.barrier.wait()
        self._is_settled = True

    async def _write_service(self, step: Service) -> None:
        api = self.cluster.api
        is_new = not self.cluster_ip
        self.service = step
        self._has_controller_slices = step.has_selector
        written = await api.write(SERVICES, manifests.service(step, self.identity, self.protocol))
        self.cluster_ip = written["spec"]["clusterIP"]
        if is_new:
            await api.request("POST", SERVICES, manifests.alias(self.identity))
            self._start_servers()
        if step.type != "LoadBalancer":
            return
        path = f"{SERVICES}/{self.identity.name}"
        if not self.cluster.assigns_load_balancers:
            status = {"loadBalancer": {"ingress": [{"ip": self.identity.load_balancer_ip}]}}
            await api.request("PATCH", f"{path}/status", {"status": status})
        self._load_balancer_ip = await eventually(lambda: self._read_load_balancer_ip(path))

    def _start_servers(self) -> None:
        for name in self._history.backends:
            pod = self.pods[name]
            port = pod.named_port if self.service.has_named_target else TARGET_PORT
            self.servers[pod.ip] = Server(pod.network, (pod.ip, port), self.protocol)
            self.servers[pod.ip].behave(Behavior.ANSWERS)

    async def _read_load_balancer_ip(self, path: str) -> str:
        status = (await self.cluster.api.request("GET", path))["status"]
        ingress = status["loadBalancer"].get("ingress")
        return str(ingress[0]["ip"]) if ingress else ""

    async def _listed_endpoints(self) -> dict[str, Json]:
        path = f"{SLICES}?labelSelector={SERVICE_NAME_LABEL}={self.identity.name}"
        slices = (await self.cluster.api.request("GET", path))["items"]
        return {
            endpoint["addresses"][0]: endpoint["conditions"]
            for endpoint_slice in slices
            for endpoint in endpoint_slice.get("endpoints") or ()
        }

    def _expected_endpoints(self) -> dict[str, Json]:
        publishes_unready = self.service.publishes_unready
        return {
            pod.ip: manifests.conditions(pod.is_ready, pod.is_terminating, publishes_unready)
            for pod in self.pods.values()
            if pod.service and not pod.is_removed
        }


@asynccontextmanager
async def staged(cluster: Cluster, history: History) -> AsyncIterator[Stage]:
    with cluster.identities.borrowed() as identity:
        stage = Stage(cluster, history, identity)
        try:
            await stage.set_up()
            yield stage
        finally:
            await stage.tear_down()
