"""The pod sandboxes of the Docker runtime: one pause container for each pod.

Docker starts the pause container without a network, and we connect its network namespace to the
node's bridge.
"""

import socket
from collections.abc import Iterable, Mapping
from dataclasses import replace
from datetime import UTC, datetime
from ipaddress import IPv4Address
from typing import Any

from pybernetes.linux.pids import read_proc_file
from pybernetes.uninterrupted import finish, in_thread

from ...config import Config
from ...core.pods.observed import Sandbox
from .. import localhost
from ..container_process import network_namespace
from ..process import network
from ..process.veth import BridgePort
from ..protocol import SandboxConfig, StartError
from ..sandbox_files import SandboxFiles
from .containers import DockerContainers
from .engine import DockerError
from .trees import NAME, POD, sandbox_tree


class DockerSandboxes:
    """The sandboxes of one node."""

    def __init__(self, config: Config, containers: DockerContainers, files: SandboxFiles) -> None:
        self._config = config
        self._containers = containers
        self._files = files
        # The Docker runtime sets these three flags once it has queried the engine.
        self.accepts_cgroup_parent = False
        """Whether the engine accepts our cgroup paths; False with the systemd cgroup driver."""
        self.has_userns = False
        """Whether the engine has user namespace remapping."""
        self.has_selinux = False
        """Whether the engine confines containers with SELinux."""
        self.default_limits = ""
        """The cached result of `process_limits`. The runtime clears it if the engine restarts."""

    async def observe(self, uid: str, entry: Mapping[str, Any]) -> Sandbox | None:
        """Return the Sandbox for a list entry, if it runs and its network setup finished."""
        if entry["State"] != "running":
            return None
        network_mode = entry["HostConfig"]["NetworkMode"]
        created = datetime.fromtimestamp(entry["Created"], UTC)
        if network_mode == "host":
            return Sandbox(self._config.node_ip, created)
        if network_mode != "none":  # an older release let the engine configure the network
            endpoint = entry["NetworkSettings"]["Networks"][network_mode]
            return Sandbox(str(endpoint["IPAddress"]), created)
        if not await in_thread(network.is_joined, network.interface_of(uid)):
            return None
        return Sandbox(self._files.load(uid).ip, created)

    async def create(self, pod: SandboxConfig, old_entries: Iterable[Mapping[str, Any]]) -> None:
        """Remove a pod's old pause containers, and start a new one. Raises StartError."""
        if not (pod.host_users or self.has_userns):
            text = "can't set `spec.hostUsers: false`, runtime does not support user namespaces"
            raise StartError("FailedCreatePodSandBox", text)
        for entry in old_entries:
            await self._containers.remove(entry["Id"])
        if not self.accepts_cgroup_parent:
            pod = replace(pod, cgroup="")
        self._files.save(pod)
        try:
            await finish(self._start_and_connect(pod))
        except DockerError as error:
            raise StartError("FailedCreatePodSandBox", error.message) from error
        except ProcessLookupError as error:
            raise StartError("FailedCreatePodSandBox", str(error)) from error

    async def _start_and_connect(self, pod: SandboxConfig) -> None:
        name = f"{self._config.node_name}-{pod.uid}"
        tree = sandbox_tree(self._config, pod, has_selinux=self.has_selinux)
        container_id = await self._containers.create(tree, name)
        if pod.host_network:
            return
        with network_namespace(await self._pid(container_id), container_id) as namespace:
            attachment = network.Attachment(
                namespace_path=namespace,
                address=network.with_prefix_of(pod.ip, self._config.cluster_cidr),
                gateway=IPv4Address(self._config.node_ip),
                outer_end=BridgePort(network.interface_of(pod.uid), self._config.bridge),
                machine_ip=self._config.external_ip,
            )
            await in_thread(network.join_namespace, attachment)

    async def remove(self, uid: str) -> None:
        """Remove a pod's sandbox; its other containers are kept."""
        port = BridgePort(network.interface_of(uid), self._config.bridge)
        await in_thread(network.leave_namespace, port)
        for entry in await self._list_sandboxes(uid):
            await self._containers.remove(entry["Id"])

    async def dial(self, uid: str, port: int) -> socket.socket:
        """Connect to a TCP port at a pod's localhost. Raises OSError."""
        for entry in await self._list_sandboxes(uid):
            if entry["State"] == "running":
                with network_namespace(await self._pid(entry["Id"]), entry["Id"]) as namespace:
                    return await localhost.dial(namespace, port)
        raise ConnectionRefusedError("the pod sandbox no longer exists")

    async def process_limits(self, uid: str) -> str:
        """Return the engine's default rlimits, as the text of a pause container's /proc/PID/limits.

        The text is read once for all pods. It is empty if nothing is cached, and this pod's pause
        container is not running.
        """
        if self.default_limits:
            return self.default_limits
        for entry in await self._list_sandboxes(uid):
            if entry["State"] == "running":
                self.default_limits = read_proc_file(await self._pid(entry["Id"]), "limits") or ""
        return self.default_limits

    async def _pid(self, container_id: str) -> int:
        return int((await self._containers.show(container_id))["State"]["Pid"])

    async def _list_sandboxes(self, uid: str) -> list[dict[str, Any]]:
        return [entry for entry in await self._containers.list({POD: uid}) if is_sandbox(entry)]


def is_sandbox(entry: Mapping[str, Any]) -> bool:
    """Return whether an entry is a sandbox, which alone has no label with a container's name."""
    return NAME not in entry["Labels"]
