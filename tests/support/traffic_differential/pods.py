"""The pods of one side. Starting a pod costs more than a whole history, so histories borrow them.

A pod's readiness follows a readiness gate, which needs no probes.
"""

import asyncio
import itertools
import os
from contextlib import suppress

from pybernetes.primitives.dataclass import dataclass
from tests.support import image_layers
from tests.support.machines.machine import Machine
from tests.support.waiting import eventually

from .api import PODS, Api, Json
from .network import Network
from .steps import Protocol

IMAGE = "localhost:1/sleeper:1"
LABEL = "service"
GATE = "example.com/serves"
GRACE_S = 600
SLEEP_S = 1_000_000
FIRST_NAMED_PORT = 9000
NAMED_PORTS = 1000
STARTS_MAX = 4
"""More pods starting at once would starve the clients of running histories."""


def image() -> bytes:
    return image_layers.archive(IMAGE, image_layers.busybox())


def port_name(protocol: Protocol) -> str:
    return protocol.lower()


@dataclass(slots=True)
class Pod:
    name: str
    ip: str
    named_port: int
    network: Network
    service: str = ""
    """The Service that selects it."""
    is_ready: bool = False
    is_terminating: bool = False
    is_removed: bool = False


class Pods:
    def __init__(self, machine: Machine, api: Api) -> None:
        self._machine = machine
        self._api = api
        self._numbers = itertools.count()
        self._idle: list[Pod] = []
        self._starts = asyncio.Semaphore(STARTS_MAX)

    def close(self) -> None:
        for pod in self._idle:
            os.close(pod.network.descriptor)

    async def borrow(self, service: str = "") -> Pod:
        """Return a ready pod that only this Service selects."""
        async with self._starts:
            pod = self._idle.pop(0) if self._idle else await self._create()
        await self.set_service(pod, service)
        await self.set_ready(pod, True)
        return pod

    async def give_back(self, pod: Pod) -> None:
        await pod.network.reappear()
        if pod.is_terminating:
            await self.remove(pod)
        elif not pod.is_removed:
            self._idle.append(pod)

    async def set_service(self, pod: Pod, service: str) -> None:
        if pod.service != service:
            pod.service = service
            patch = {"metadata": {"labels": {LABEL: service}}}
            await self._api.request("PATCH", f"{PODS}/{pod.name}", patch)

    async def set_ready(self, pod: Pod, is_ready: bool) -> None:
        """Return once the node has reported the change."""
        if pod.is_ready == is_ready:
            return
        pod.is_ready = is_ready
        patch = {"status": {"conditions": [{"type": GATE, "status": str(is_ready)}]}}
        await self._api.request("PATCH", f"{PODS}/{pod.name}/status", patch)
        await eventually(lambda: self._ready_condition(pod), str(is_ready))

    async def terminate(self, pod: Pod) -> None:
        pod.is_terminating = True
        await self._api.request("DELETE", f"{PODS}/{pod.name}")

    async def remove(self, pod: Pod) -> None:
        """Kill the pod's process, and return once the pod is gone."""
        if pod.is_removed:
            return
        pod.is_removed = True
        await self.terminate(pod)
        self._machine.kill(self._find_process(pod.name))
        await eventually(lambda: self._api.request("GET", f"{PODS}/{pod.name}"), {})
        os.close(pod.network.descriptor)

    async def _create(self) -> Pod:
        number = next(self._numbers)
        name = f"pod-{number}"
        named_port = FIRST_NAMED_PORT + number % NAMED_PORTS
        await self._api.request("POST", PODS, _manifest(name, named_port))
        await eventually(lambda: self._progress(name), "Running")
        ip = (await self._status(name))["podIP"]
        namespace = self._machine.path(f"/proc/{self._find_process(name)}/ns/net")
        return Pod(name, ip, named_port, Network(os.open(namespace, os.O_RDONLY)))

    async def _status(self, name: str) -> Json:
        return dict((await self._api.request("GET", f"{PODS}/{name}"))["status"])

    async def _progress(self, name: str) -> str:
        """Return "Running", or a description for the error message."""
        status = await self._status(name)
        is_running = status["phase"] == "Running" and "podIP" in status
        return "Running" if is_running else f"{name}: {status}"

    async def _ready_condition(self, pod: Pod) -> str:
        status = await self._status(pod.name)
        return str(next(each["status"] for each in status["conditions"] if each["type"] == "Ready"))

    def _find_process(self, name: str) -> int:
        """Return the pid of a pod's process on the machine."""
        expected = "".join(f"{word}\0" for word in _command(name)).encode()
        for pid in sorted(self._machine.pids(), reverse=True):
            with suppress(FileNotFoundError, ProcessLookupError):  # another process has exited
                if self._machine.path(f"/proc/{pid}/cmdline").read_bytes() == expected:
                    return pid
        raise AssertionError(f"{name} has no process")


def _command(name: str) -> list[str]:
    """Return a command that no other pod has. As process 1, it ignores SIGTERM."""
    number = int(name.rpartition("-")[2])
    return ["/bin/sleep", str(SLEEP_S + number)]


def _manifest(name: str, named_port: int) -> Json:
    ports = [
        {"name": port_name(protocol), "containerPort": named_port, "protocol": protocol}
        for protocol in Protocol
    ]
    container = {"name": "main", "image": IMAGE, "command": _command(name), "ports": ports}
    spec = {
        "containers": [container],
        "readinessGates": [{"conditionType": GATE}],
        "restartPolicy": "Never",
        "terminationGracePeriodSeconds": GRACE_S,
        "automountServiceAccountToken": False,
        "enableServiceLinks": False,
    }
    return {"apiVersion": "v1", "kind": "Pod", "metadata": {"name": name}, "spec": spec}
