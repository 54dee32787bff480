"""Enforces the faults of the agent's own node. The proxy makes the node's packets vanish.

An agent that starts on a node that is down is a *standby*: it only keeps the node down, and waits.
An agent never changes its role. It kills itself instead, and the supervisor starts the next one.

    the node is   a working agent                        a standby
    stopped       kills the containers and itself        kills what the last agent has missed
    paused        freezes the containers and itself      keeps the containers frozen
    up            thaws the containers                   kills itself

A working agent boots the node when it starts, if the node has lost its power.

A working agent that is cut from the control plane closes the `Gate` of its API client. One that is
cut from the host, on whose network it runs, sends each probe from inside the probed pod.

In a cluster that runs inside a test's process, an agent has no process to kill or freeze. It asks
to be restarted instead, and while it is paused, its fake pods wait at `Freezer.node_gate`.
"""

import asyncio
import os
import signal
import socket
import sys
from collections.abc import Callable, Iterable, Mapping
from contextlib import AbstractAsyncContextManager
from pathlib import Path
from typing import NoReturn

from pybernetes import own_process
from pybernetes.api.core_v1 import Pod
from pybernetes.client.gate import Gate
from pybernetes.component import fault_directory, fault_enforcer, log_queue
from pybernetes.component.run import RestartRequested
from pybernetes.contracts.node_faults import CONTROL_PLANE, OUTSIDE, Kind, NodeFaults
from pybernetes.linux import rootless_network
from pybernetes.linux.node_networks import socket_inside
from pybernetes.linux.rootless_network import RootlessNetwork
from pybernetes.logs import get_logger
from pybernetes.machinery.host_restrictions import RESTART, USE_POD_NETWORK
from pybernetes.uninterrupted import in_new_thread

from ..config import Config
from ..core.pods.observed import Observed
from ..runtime.protocol import ContainerRuntime
from ..volumes.freezer import Freezer
from .power import Power

log = get_logger("faults")


class OwnFaults:
    """The `Enforcer` of a node agent."""

    def __init__(
        self,
        config: Config,
        runtime: ContainerRuntime,
        gate: Gate,
        freezer: Freezer,
        *,
        is_standby: bool,
    ) -> None:
        self.pods: Callable[[], Iterable[Pod]] = tuple
        """Returns the node's pods; none in a standby."""
        self.pod_ips: Mapping[str, str] = {}
        """The IP of each pod, by UID."""
        self._config = config
        self._node = config.node_name
        self._runtime = runtime
        self._gate = gate
        self._freezer = freezer
        self._power = Power(config.data_dir, runtime)
        self._is_standby = is_standby
        self._is_cut_from_host = False

    def serving(self, tasks: asyncio.TaskGroup) -> AbstractAsyncContextManager[None]:
        """Return a context in which the node's faults are enforced."""
        name = fault_directory.agent_name(self._node)
        return fault_enforcer.serving(self._config.node_faults, name, self, tasks)

    async def refusal(self, faults: NodeFaults) -> str:
        """Return why this node can be neither the subject nor the peer of a fault; else ""."""
        runtime = self._runtime
        if runtime.name == "fake":
            return ""
        if not own_process.is_claimed:
            return (
                "the pods of a cluster in the test's process share the host's network, which cannot"
                ' be cut; remove full=False or images= from its marker, or set runtime="fake"'
            )
        if failure := rootless_network.failure(self._config.rootless_network):
            return (
                f"its pods run under the tracer and have no network to cut ({failure});"
                " `pybernetes doctor` says how to allow user namespaces"
            )
        if runtime.shares_network:
            return (
                f"its pods share the host's network, which cannot be cut; run `{USE_POD_NETWORK}`"
            )
        if not runtime.uses_bridge:
            return "another CNI plugin connects its pods; remove that plugin's configuration"
        return self._refusal_for_pods(await self._power.observe())

    def _refusal_for_pods(self, pods: Mapping[str, Observed]) -> str:
        """Return why one of the node's pods would escape a fault; else ""."""
        names = {
            pod.metadata.uid: f"{pod.metadata.namespace}/{pod.metadata.name}" for pod in self.pods()
        }
        for uid, observed in pods.items():
            name = names.get(uid, uid)
            has_node_ip = observed.sandbox and observed.sandbox.ip == self._config.node_ip
            if has_node_ip and not self._runtime.has_node_network:
                return (
                    f"the hostNetwork pod {name} shares the host's network, which cannot be cut;"
                    " delete it, or give each node a network with"
                    f" `{RESTART} --strict --runtime process`"
                )
            if not all(run.pid for run in observed.running()):
                return f"the runtime hides the processes of pod {name}; use `--runtime process`"
        return ""

    async def enforce(self, faults: NodeFaults) -> None:
        """Bring the node into its state; see the module's table. Raises OSError."""
        self._gate.set_closed(faults.is_cut(self._node, CONTROL_PLANE))
        self._is_cut_from_host = faults.is_cut(self._node, OUTSIDE)
        if faults.has(Kind.STOP, self._node):
            await self._power.cut()
            if not self._is_standby:
                _kill_self("the node has lost its power")
        elif faults.has(Kind.PAUSE, self._node):
            await self._freezer.pause_node()
            await self._power.freeze()
            if not self._is_standby and own_process.is_claimed:
                # The command gets its response first.
                asyncio.get_running_loop().call_soon(self._freeze_self)
        elif self._is_standby:
            _kill_self("the node is healed")
        else:
            self._resume()

    def _resume(self) -> None:
        self._power.thaw()
        self._freezer.resume_node()

    def _freeze_self(self) -> None:
        """Stop this process until it gets SIGCONT and the node is no longer paused."""
        while True:
            faults = fault_directory.read(self._config.node_faults)
            if not faults.has(Kind.PAUSE, self._node):
                break
            os.kill(os.getpid(), signal.SIGSTOP)
        if not faults.is_down(self._node):
            self._resume()  # before the overdue probes run

    async def socket_for(self, host: str) -> socket.socket | None:
        """Return the socket for a probe or a hook, as `ContainerRuntime.socket_for` does."""
        if self._is_cut_from_host and (namespace := await self._namespace_of(host)):
            return await in_new_thread(self._socket_inside, namespace)
        return await self._runtime.socket_for(host)

    async def _namespace_of(self, ip: str) -> Path | None:
        """Return the network namespace of this node's running pod with that IP, if there is one."""
        for uid in [uid for uid, pod_ip in self.pod_ips.items() if pod_ip == ip]:
            for run in (await self._runtime.inspect(uid)).running():
                return Path(f"/proc/{run.pid}/ns/net")
        return None

    def _socket_inside(self, namespace: Path) -> socket.socket:
        config = self._config
        holder = RootlessNetwork.find(
            config.rootless_network, config.cluster_cidr, config.service_cidr
        )
        if holder is None:
            return socket_inside(namespace, socket.AF_INET)
        return holder.socket_inside(namespace, socket.AF_INET)


def _kill_self(reason: str) -> NoReturn:
    """End this process without a shutdown, which could report or restart something."""
    log.info("exiting", why=reason)
    if not own_process.is_claimed:
        raise RestartRequested(reason)
    log_queue.drain(sys.stderr, log_queue.STOP_WAIT_S)
    os.kill(os.getpid(), signal.SIGKILL)
    raise AssertionError("SIGKILL was ignored")
