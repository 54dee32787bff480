"""The node agent of a cluster made by `pybernetes kind`.

It is the usual agent, plus the mounts and port mappings of the kind config. It also publishes the
`mirror_pods`.
"""

import asyncio
import socket
from collections.abc import AsyncGenerator
from contextlib import AsyncExitStack, closing, suppress
from dataclasses import replace
from pathlib import Path
from typing import Any

import orjson

from pybernetes.api.core_v1 import Pod
from pybernetes.client.informer import Informer
from pybernetes.cluster.plan import processes
from pybernetes.cluster.settings import LOOPBACK
from pybernetes.cluster.spec import ClusterError, ClusterSpec, load
from pybernetes.component import yaml_text
from pybernetes.component.clock import SystemClock
from pybernetes.component.run import Service, run
from pybernetes.engine.host import user_namespace
from pybernetes.linux.files import replace_file
from pybernetes.rules.host_ports import Claim
from pybernetes.services.nodeagent.app import start
from pybernetes.services.nodeagent.config import Config
from pybernetes.services.nodeagent.core.node.settings import settings_of
from pybernetes.services.nodeagent.core.pods.mirrors import is_mirror_of
from pybernetes.services.nodeagent.core.pods.status import status_patch
from pybernetes.services.nodeagent.pods.reporter import MirrorReporter
from pybernetes.services.nodeagent.runtime.protocol import LogLine

from . import service_logs
from .mirror_pods import ADDONS, COMPONENTS, pod_of, status_of

RETRY_FIRST_S = 0.1
RETRY_MAX_S = 5.0

NODE_PORTS = range(30_000, 32_768)
"""The default range of NodePorts."""


def main() -> int:
    """Run until SIGTERM, in the cluster's data directory; return the exit code."""
    return run("pybernetes-nodeagent", Config, _start)


async def _start(config: Config, tasks: asyncio.TaskGroup, resources: AsyncExitStack) -> Service:
    spec = load(Path.cwd())
    if spec is None:
        raise ClusterError(f"there is no cluster in {Path.cwd()}")
    (node_settings,) = (node for node in spec.kind_nodes if node["name"] == config.node_name)
    if node_settings["kubelet"]:
        config = _with_configuration(config, node_settings["kubelet"])
    registry_mirrors, insecure_registries = node_settings["registries"]
    config = replace(
        config,
        registry_mirrors=(*config.registry_mirrors, *registry_mirrors),
        insecure_registries=(*config.insecure_registries, *insecure_registries),
        register_with_taints=(*config.register_with_taints, *node_settings["taints"]),
        extra_mounts=(*config.extra_mounts, *node_settings["mounts"]),
        private_host_paths=node_settings["private_host_paths"],
    )
    return await start(config, tasks, resources, KindNode(spec, node_settings, config.node_ip))


def _with_configuration(config: Config, fields: dict[str, Any]) -> Config:
    """Apply the fields to the node's KubeletConfiguration. They override the cluster's flags."""
    from .kubelet import defaults

    base = yaml_text.read(config.config) if config.config else defaults(config.waits)
    tree = {**base, **fields}
    file = Path.cwd() / "run" / f"{config.node_name}-kubelet.json"
    replace_file(file, orjson.dumps(tree))
    settings, _ = settings_of(tree)
    return replace(config, config=file, **settings.flags())


def _needs_forwarding(spec: ClusterSpec, address: str, port: int, node_port: int) -> bool:
    """Return False for a port mapping whose target listens at the host's address and port itself.

    NodePorts and hostPorts are on 127.0.0.1. A hostNetwork pod is not, in a node's own network.
    """
    if (address, port) != (LOOPBACK, node_port):
        return True
    return spec.has_node_networks and port not in NODE_PORTS


class KindNode:
    """Extends a node agent with kind's port mappings, and with mirror pods for our services.

    `node_settings` were stored when the cluster was created. The agent
    forwards the ports in `host_ports`, runs `run`, and serves `kubectl logs` by `find` and `logs`.
    """

    def __init__(self, spec: ClusterSpec, node_settings: dict[str, Any], node_ip: str) -> None:
        self._spec = spec
        self._node_ip = node_ip
        # Each port mapping is requested like a pod's hostPort. No such pod exists, so it has no
        # UID.
        self.host_ports = [
            Claim(
                pod=f"kube-system/{node_settings['name']}",
                uid="",
                port=port,
                to=f"{node_ip}:{node_port}",
                address=address,
                protocol=protocol,
            )
            for address, port, node_port, protocol in node_settings["port_mappings"]
            if _needs_forwarding(spec, address, port, node_port)
        ]
        components = COMPONENTS + ADDONS if node_settings["addons"] else COMPONENTS
        has_mirror_pods = node_settings["mirrors"]
        self._mirror_pods = [
            (process.name, pod_of(component, process, node_settings["name"]))
            for process in processes(spec)
            for component in components
            if has_mirror_pods and component.process == process.name
        ]
        """The mirror pods, each with the name of its process."""
        self._process_statuses: dict[str, Any] = {}
        """The supervisor's latest status of each process, by name."""
        self._exit_codes: dict[str, int | None] = {}
        self._changed = asyncio.Event()

    def find(self, namespace: str, name: str) -> Pod | None:
        """Return the mirror pod of this name; None if the name belongs to no service."""
        for _, pod in self._mirror_pods:
            if pod.metadata.name == name and pod.metadata.namespace == namespace:
                return pod
        return None

    def logs(self, pod: Pod, *, follow: bool, tail: int | None) -> AsyncGenerator[LogLine]:
        """Yield the log of a service."""
        (process,) = (name for name, candidate in self._mirror_pods if candidate is pod)
        return service_logs.read(self._spec.logs / f"{process}.log", follow=follow, tail=tail)

    async def run(self, pod_cache: Informer[Pod], reporter: MirrorReporter) -> None:
        """Keep the mirror pods in sync with the supervisor's status."""
        if not self._mirror_pods:
            return
        await pod_cache.synced.wait()
        pod_cache.add_handler(self._on_pod)
        async with asyncio.TaskGroup() as tasks:
            tasks.create_task(self._follow_supervisor())
            retry_delay_s: float | None = None  # None waits for a change without a timeout
            while True:
                with suppress(TimeoutError):
                    async with asyncio.timeout(retry_delay_s):
                        await self._changed.wait()
                self._changed.clear()
                is_current = await self._sync(pod_cache, reporter)
                if is_current:
                    retry_delay_s = None
                else:  # check again later, in case a write has failed
                    retry_delay_s = min(2 * (retry_delay_s or 0) + RETRY_FIRST_S, RETRY_MAX_S)

    def _on_pod(self, old: Pod | None, new: Pod | None) -> None:
        pod = new or old
        if pod and self.find(pod.metadata.namespace, pod.metadata.name):
            self._changed.set()

    async def _follow_supervisor(self) -> None:
        """Read the supervisor's status reports, one per line, until the supervisor exits.

        There is no need to reconnect, because a new supervisor restarts this agent.
        """
        with socket.socket(socket.AF_UNIX) as control, suppress(ConnectionError):
            # uvloop cannot connect to an abstract address
            control.connect(self._spec.control_address_of(user_namespace.host_ids().uid))
            reader, writer = await asyncio.open_unix_connection(sock=control)
            with closing(writer):
                async for line in reader:
                    status = orjson.loads(line)
                    self._process_statuses = {
                        process["name"]: process for process in status["processes"]
                    }
                    self._exit_codes = status.get("exit_codes", {})  # an older supervisor has none
                    self._changed.set()

    async def _sync(self, pod_cache: Informer[Pod], reporter: MirrorReporter) -> bool:
        """Write each status that differs; return whether all were current."""
        if not self._process_statuses:  # the supervisor has not reported yet
            return True
        is_current = True
        now = SystemClock().now().replace(microsecond=0)
        for process_name, template in self._mirror_pods:
            cached_pod = pod_cache.get(template.metadata.namespace, template.metadata.name)
            mirror = (
                cached_pod
                if cached_pod is not None and is_mirror_of(cached_pod, template)
                else None
            )
            desired_status = status_of(
                mirror or template,
                self._process_statuses[process_name],
                self._exit_codes.get(process_name),
                self._node_ip,
                now,
            )
            # The patch is None if the status is current. Writing also creates a missing mirror
            # pod.
            if mirror is None or status_patch(mirror, desired_status):
                is_current = False
                await reporter.write_status(template, desired_status)
        return is_current
