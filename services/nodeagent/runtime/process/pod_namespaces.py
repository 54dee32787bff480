"""Creates and removes the kernel namespaces that a pod's containers share, for the process runtime.

What a pod gets depends on the node:

- As root, the agent creates the pod's network, IPC and, if requested, user and PID namespaces.
- In a rootless cluster with a pod network, the holder creates the network namespace. An agent
  inside the cluster's user namespace adds the IPC and PID ones.
- On any other rootless node, pods get no namespaces, and share the host's network.

If the node has its own network namespace (`node_network.py`), hostNetwork pods get that one, and
the other pods' networks are attached to it.
"""

import asyncio
from ipaddress import IPv4Address

from pybernetes.engine import spec as engine_spec
from pybernetes.engine.client import Engine
from pybernetes.engine.host import user_namespace
from pybernetes.engine.host.privileges import is_host_root
from pybernetes.linux.pids import terminate
from pybernetes.linux.rootless_network import RootlessNetwork
from pybernetes.uninterrupted import finish, in_thread

from ...config import Config
from ..protocol import SandboxConfig, StartError
from . import network, rootless
from .files import PodFiles
from .node_network import NodeNetwork
from .sandbox import create_shared, first_user, remove_shared, set_sysctls
from .veth import BridgePort, OuterEnd, RoutedLink


class PodNamespaces:
    """Manages the namespaces of one node's pods."""

    def __init__(self, config: Config, engine: Engine, holder: RootlessNetwork | None) -> None:
        self._config = config
        self._engine = engine
        self._holder = holder
        self._is_root = not config.is_rootless
        self._may_mount = self._is_root or user_namespace.is_inside()
        self._network_lock = asyncio.Lock()
        self.node_network = NodeNetwork.find(config, holder)

    async def connect_node(self) -> None:
        """Give the node its address, on the bridge or in its own network. Raises OSError."""
        config = self._config
        if self.node_network is not None:
            await in_thread(self.node_network.ensure)
        elif self._is_root:
            address = network.with_prefix_of(config.node_ip, config.cluster_cidr)
            await in_thread(network.ensure_bridge, config.bridge, address)
        elif self._holder is not None:
            await in_thread(rootless.add_node, self._holder, config)

    def is_detached(self, files: PodFiles) -> bool:
        """Return whether a pod's sandbox belongs to a node network that has been replaced."""
        if self.node_network is None:
            return False
        sandbox = files.sandbox()
        return sandbox is not None and sandbox.get("node_network_id") != self.node_network.id

    async def create(self, files: PodFiles, pod: SandboxConfig) -> dict[str, object]:
        """Create a pod's namespaces, replacing any old ones. Raises StartError.

        Return the fields that describe them in the pod's saved `SandboxRecord`, such as `{"netns":
        PATH, "ipcns": PATH, "shm": PATH}`.
        """
        record: dict[str, object] = {"netns": None}
        if self._may_mount:
            await in_thread(remove_shared, files)
        if self._is_root:
            record = await self._create_as_root(files, pod)
        try:
            if self._holder is not None and not pod.host_network:
                record = await in_thread(
                    rootless.add_pod,
                    self._holder,
                    self._config,
                    files,
                    pod.ip,
                    self._outer_end_of(pod.uid),
                )
            if self.node_network is not None and pod.host_network:
                record |= await in_thread(self.node_network.share, files.netns)
            if self._may_mount and not pod.host_ipc:
                await in_thread(create_shared, files)
                record |= {"ipcns": str(files.ipcns), "shm": str(files.shm)}
            if pod.sysctls:
                await in_thread(set_sysctls, files, pod.sysctls)
        except OSError as error:
            text = f"Failed to create pod sandbox: {error.strerror}"
            raise StartError("FailedCreatePodSandBox", text) from error
        if self.node_network is not None:
            record["node_network_id"] = self.node_network.id
        if pod.share_processes and self._may_mount and not pod.host_pid:
            record["pause"] = await finish(self._engine.pause(files.path))
        return record

    async def _create_as_root(self, files: PodFiles, pod: SandboxConfig) -> dict[str, object]:
        """Create the user and network namespaces that a pod needs; return their record fields."""
        record: dict[str, object] = {"netns": None}
        outer_end = self._outer_end_of(pod.uid)
        await self._remove_network(files, outer_end)
        if not pod.host_users:
            root_uid = first_user(pod.ip)
            try:
                await finish(self._engine.make_users(files.path, root_uid))
            except engine_spec.StartError as error:
                text = f"Failed to create pod sandbox: hostUsers: {error}"
                raise StartError("FailedCreatePodSandBox", text) from error
            record |= {"userns": str(files.userns), "first_user": root_uid}
        if not pod.host_network:
            # If the pod has a user namespace, `make_users` has already created its network
            # namespace, which only needs to be connected.
            connect = network.create_namespace if pod.host_users else network.join_namespace
            attachment = network.Attachment(
                namespace_path=files.netns,
                address=network.with_prefix_of(pod.ip, self._config.cluster_cidr),
                gateway=IPv4Address(self._config.pod_gateway),
                outer_end=outer_end,
                machine_ip=self._config.external_ip,
            )
            async with self._network_lock:
                await in_thread(connect, attachment)
            if not pod.host_users:
                await in_thread(network.in_namespaces, [files.netns], network.set_default_sysctls)
            record["netns"] = str(files.netns)
        return record

    async def remove(self, files: PodFiles, uid: str) -> None:
        """Remove those namespaces of a pod that exist."""
        if self._holder is not None and files.netns.exists():
            await in_thread(rootless.remove_pod, self._holder, files, self._outer_end_of(uid))
        elif files.netns.exists():
            # Without root, a link of that name on the host belongs to a copy of this cluster.
            outer_end = self._outer_end_of(uid) if is_host_root() else None
            await self._remove_network(files, outer_end)
        if self._may_mount:
            await in_thread(remove_shared, files)
        if pause_pids := files.pause_pids():
            shim_pid, _ = pause_pids
            await terminate(shim_pid, grace_s=0)

    async def _remove_network(self, files: PodFiles, outer_end: OuterEnd | None) -> None:
        async with self._network_lock:
            await in_thread(network.remove_namespace, files.netns, outer_end)

    def _outer_end_of(self, uid: str) -> OuterEnd:
        interface = network.interface_of(uid)
        if self.node_network is None:
            return BridgePort(interface, self._config.bridge)
        return RoutedLink(interface, self.node_network.namespace_file)


def disconnect_node(config: Config) -> None:
    """Undo `connect_node`. Blocks. A rootless node's address on the bridge ends with the holder."""
    if config.node_networks is not None:
        NodeNetwork(config, holder=None).remove()
    elif not config.is_rootless and not config.keep_address:
        address = network.with_prefix_of(config.node_ip, config.cluster_cidr)
        network.remove_bridge(config.bridge, address)
