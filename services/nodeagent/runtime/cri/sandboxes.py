"""Creates, observes and removes pod sandboxes in a CRI runtime, such as containerd.

If the runtime has no network of its own, we install the CNI plugin of `network.py`.

A dead sandbox is kept with its containers, to preserve their logs and exit codes.
"""

import asyncio
import socket
from dataclasses import replace
from ipaddress import IPv4Address
from pathlib import Path

from pybernetes.linux.netlink import Netlink
from pybernetes.rpc.cri import v1_pb2 as pb
from pybernetes.uninterrupted import finish, in_thread

from ...config import Config
from ...core.pods.observed import Sandbox
from ...core.pods.sysctls import normalize
from .. import engine_mark, localhost
from ..container_process import network_namespace
from ..process import network as bridges
from ..process.veth import BridgePort
from ..protocol import SandboxConfig, StartError
from ..sandbox_files import SandboxFiles
from . import network as cni_plugin
from .client import CALL_TIMEOUT_S, CriClient, RpcError, checked_call, info_of
from .messages import from_nanos, sandbox_config

# Polling while the runtime loads its CNI configuration.
NETWORK_POLLS = 100
NETWORK_POLL_S = 0.1
# A removal is retried, because a crashed agent's container start may still be in progress.
REMOVE_ATTEMPTS = 50
REMOVE_RETRY_S = 0.1
SYSTEMD_PARENT = "kubepods.slice"
"""The systemd cgroup driver requires a slice as the parent."""


class CriSandboxes:
    """The sandboxes of one node."""

    def __init__(self, config: Config, client: CriClient, files: SandboxFiles, logs: Path) -> None:
        self._config = config
        self._client = client
        self._files = files
        self._logs_dir = logs
        self.uses_bridge = True
        """Whether pods attach to our bridge rather than to the runtime's own network."""
        self.uses_systemd = False
        """Whether the runtime uses the systemd cgroup driver."""

    async def start(self, status: pb.StatusResponse) -> None:
        """Install our CNI plugin if the runtime has no network, and create the bridge if needed."""
        self.uses_systemd = await self._client.has_systemd(status)
        dirs = cni_plugin.cni_dirs(status.info)
        if not _has_network(status):
            await in_thread(cni_plugin.install, dirs)
            await self._wait_for_network()
        self.uses_bridge = await in_thread(cni_plugin.is_active, dirs)
        if self.uses_bridge:  # also refresh a plugin that an earlier start has installed
            await in_thread(cni_plugin.install, dirs)
        # The bridge carries the node's IP, on which the agent listens. So it is also needed with
        # another CNI plugin, such as Podman's, unless the host already has that address.
        if self.uses_bridge or not await in_thread(_is_local, self._config.node_ip):
            node_address = bridges.with_prefix_of(self._config.node_ip, self._config.cluster_cidr)
            await in_thread(bridges.ensure_bridge, self._config.bridge, node_address)
            engine = engine_mark.Engine(engine_mark.CRI, self._config.cri_socket)
            await in_thread(engine_mark.write, self._config.bridge, engine)

    async def _wait_for_network(self) -> None:
        for _ in range(NETWORK_POLLS):
            status = await self._client.status()
            if _has_network(status):
                return
            await asyncio.sleep(NETWORK_POLL_S)
        messages = [
            condition.message for condition in status.status.conditions if not condition.status
        ]
        raise OSError(f"{self._client.runtime} has no network for pods: {', '.join(messages)}")

    async def find_ready(self, uid: str) -> pb.PodSandbox | None:
        """Return the pod's ready sandbox, if any."""
        sandboxes = await self._client.sandboxes(uid)
        return next((sandbox for sandbox in sandboxes if sandbox.state == pb.SANDBOX_READY), None)

    async def observe(self, uid: str) -> Sandbox | None:
        """Return the ready sandbox, unless its network setup never finished."""
        sandbox = await self.find_ready(uid)
        if sandbox is None:
            return None
        pod = self._files.load(uid)
        is_network_ready = pod.host_network or not self.uses_bridge
        if not is_network_ready:
            is_network_ready = await in_thread(bridges.is_joined, bridges.interface_of(uid))
        return Sandbox(pod.ip, from_nanos(sandbox.created_at)) if is_network_ready else None

    def describe(self, pod: SandboxConfig, attempt: int) -> pb.PodSandboxConfig:
        """Return the sandbox config, which is sent on creation and with each container."""
        return sandbox_config(self._config, pod, str(self._logs_dir / pod.uid), attempt)

    async def create(self, pod: SandboxConfig) -> None:
        """Create a sandbox, unless the pod has a ready one.

        Its older sandboxes are stopped first.
        """
        if await self.observe(pod.uid) is not None:
            return
        if not pod.host_users:
            text = "can't set `spec.hostUsers: false`, runtime does not support user namespaces"
            raise StartError("FailedCreatePodSandBox", text)
        await self.stop(pod.uid)
        if self.uses_systemd:
            pod = replace(pod, cgroup=SYSTEMD_PARENT)
        if not pod.host_network:  # containerd 1 and CRI-O do not set the default network sysctls
            defaults = bridges.default_sysctls()
            pod_sysctls = {normalize(name): value for name, value in pod.sysctls.items()}
            pod = replace(pod, sysctls=defaults | pod_sysctls)
        try:
            await finish(self._run_sandbox(pod))
        except ProcessLookupError as error:  # the new sandbox's process has already exited
            raise StartError("FailedCreatePodSandBox", str(error)) from error

    async def _run_sandbox(self, pod: SandboxConfig) -> None:
        dead_sandboxes = await self._client.sandboxes(pod.uid)
        attempts = [sandbox.metadata.attempt for sandbox in dead_sandboxes]
        if dead_sandboxes:  # each reboot leaves a sandbox; remove those without containers
            ids_with_containers = {
                container.pod_sandbox_id for container in await self._client.containers(pod.uid)
            }
            for sandbox_id in {sandbox.id for sandbox in dead_sandboxes} - ids_with_containers:
                await remove_with_retries(self._client, sandbox_id)
        self._files.save(pod)
        address = bridges.with_prefix_of(pod.ip, self._config.cluster_cidr)
        if self.uses_bridge:
            await in_thread(cni_plugin.record_address, pod.uid, address)
        cri_config = self.describe(pod, attempt=1 + max(attempts, default=-1))
        request = pb.RunPodSandboxRequest(config=cri_config, runtime_handler=pod.handler)
        call = self._client.stub.RunPodSandbox(request, timeout=CALL_TIMEOUT_S)
        sandbox_id = (await checked_call("FailedCreatePodSandBox", call)).pod_sandbox_id
        if pod.host_network:
            return
        if self.uses_bridge:
            with network_namespace(await self._pid(sandbox_id), sandbox_id) as namespace:
                attachment = bridges.Attachment(
                    namespace_path=namespace,
                    address=address,
                    gateway=IPv4Address(self._config.node_ip),
                    outer_end=BridgePort(bridges.interface_of(pod.uid), self._config.bridge),
                    machine_ip=self._config.external_ip,
                )
                await in_thread(bridges.join_namespace, attachment)
            return
        # Another CNI plugin has chosen the pod's address, which replaces the agent's choice.
        ip = (await self._status(sandbox_id)).status.network.ip
        hosts = pod.hosts.replace(f"{pod.ip}\t", f"{ip}\t")
        self._files.save(replace(pod, ip=ip, hosts=hosts))

    async def dial(self, uid: str, port: int) -> socket.socket:
        """Connect to a TCP port at a pod's localhost. Raises OSError."""
        if (sandbox := await self.find_ready(uid)) is None:
            raise ConnectionRefusedError("the pod sandbox no longer exists")
        with network_namespace(await self._pid(sandbox.id), sandbox.id) as namespace:
            return await localhost.dial(namespace, port)

    async def _pid(self, sandbox_id: str) -> int:
        return int(info_of((await self._status(sandbox_id)).info)["pid"])

    async def _status(self, sandbox_id: str) -> pb.PodSandboxStatusResponse:
        request = pb.PodSandboxStatusRequest(pod_sandbox_id=sandbox_id, verbose=True)
        return await self._client.stub.PodSandboxStatus(request, timeout=CALL_TIMEOUT_S)

    async def stop(self, uid: str) -> None:
        """Stop a pod's sandboxes and their containers, without removing them."""
        port = BridgePort(bridges.interface_of(uid), self._config.bridge)
        await in_thread(bridges.leave_namespace, port)
        for sandbox in await self._client.sandboxes(uid):
            request = pb.StopPodSandboxRequest(pod_sandbox_id=sandbox.id)
            await self._client.stub.StopPodSandbox(request, timeout=CALL_TIMEOUT_S)
        await in_thread(cni_plugin.forget, uid)

    async def remove(self, uid: str) -> None:
        """Stop and remove a pod's sandboxes."""
        await self.stop(uid)
        for sandbox in await self._client.sandboxes(uid):
            await remove_with_retries(self._client, sandbox.id)


async def remove_with_retries(client: CriClient, sandbox_id: str) -> None:
    """Remove a sandbox, retrying while one of its containers is still starting."""
    request = pb.RemovePodSandboxRequest(pod_sandbox_id=sandbox_id)
    for retries_left in reversed(range(REMOVE_ATTEMPTS)):
        try:
            await client.stub.RemovePodSandbox(request, timeout=CALL_TIMEOUT_S)
            return
        except RpcError:
            if not retries_left:
                raise
        await asyncio.sleep(REMOVE_RETRY_S)


def _is_local(ip: str) -> bool:
    with Netlink() as links:
        local = {str(address.ip) for _, address in links.all_addresses()}
    return ip in local or ip.startswith("127.")


def _has_network(status: pb.StatusResponse) -> bool:
    return any(
        condition.type == "NetworkReady" and condition.status
        for condition in status.status.conditions
    )
