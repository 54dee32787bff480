"""Tests a running cluster for `pybernetes doctor`, with two short-lived pods.

One is a server behind a Service, and the other a client that connects to several targets. Both run
`probe.py`, and need no registry. They use this machine's Python: directly where the process runtime
allows that, and otherwise from hostPath volumes in the empty pause image. The temporary cluster of
`trial.py` runs only the client, without targets.
"""

import asyncio
import json
import os
import platform
import secrets
import sys
import tempfile
from collections.abc import Callable, Mapping, Sequence
from contextlib import aclosing
from pathlib import Path
from typing import Final

from pybernetes.api.core_v1 import Node, Pod, Service, ServiceAccount
from pybernetes.api.discovery_v1 import EndpointSlice
from pybernetes.client.connection import Connection, open_connection
from pybernetes.cluster import mounts
from pybernetes.cluster.spec import ClusterSpec
from pybernetes.diagnosis import report
from pybernetes.machinery.resource import Json
from pybernetes.services.nodeagent.runtime.docker import pause
from pybernetes.services.nodeagent.volumes import node_root

from . import probe

NAMESPACE: Final = "kube-system"
LABEL: Final = "pybernetes.io/doctor"
TIMEOUT_S: Final = 120
"""The timeout of each of the three waits. If doctor is killed, its pods stop after their sum."""
ASK_WHY: Final = "pybernetes why"
SHOW_STATUS: Final = "pybernetes status --verbose"

Targets = Mapping[str, tuple[str, int]]
"""The host and port that the client tries, by the name of the check."""


class PodError(Exception):
    """A pod did not run. The arguments are the cause and the fix."""


async def run_probes(spec: ClusterSpec, extra_targets: Targets, *, has_dns: bool) -> dict[str, str]:
    """Return each target's error, empty if it works. Raises PodError, ApiError, ClusterError."""
    async with open_connection(spec.kubeconfig) as connection:
        client = connection.client
        image = await _provide_image(connection, spec, prefers_image=spec.images == "always")
        probe_run = _ProbeRun(connection, spec, f"doctor-{secrets.token_hex(4)}", image)
        try:
            last_node = spec.node_name(spec.nodes)  # the client runs on the first node
            cluster_ip, server_ip = await probe_run.start_server(last_node)
            targets = {"pod-to-pod": (server_ip, probe.PORT), "service": (cluster_ip, probe.PORT)}
            if has_dns:
                targets |= {"dns": (probe_run.name, 0), "api": (spec.kubernetes_address, 443)}
            return await probe_run.run_client(spec.node_name(1), {**targets, **extra_targets})
        finally:
            for kind in (Service, Pod):
                await client.delete_collection_raw(
                    kind.resource, NAMESPACE, label_selector=f"{LABEL}={probe_run.name}"
                )


async def run_one_pod(spec: ClusterSpec) -> None:
    """Run a pod to completion in a temporary cluster. Raises PodError, ApiError, ClusterError."""
    async with open_connection(spec.kubeconfig) as connection:
        image = await _provide_image(connection, spec, prefers_image=spec.images != "never")
        probe_run = _ProbeRun(connection, spec, "doctor", image)
        await probe_run.wait_for_service_account()
        await probe_run.run_client(spec.node_name(1), targets={})


async def _provide_image(connection: Connection, spec: ClusterSpec, *, prefers_image: bool) -> str:
    """Return an image that the nodes have; empty if pods need none. Raises ClusterError."""
    node = await connection.client.get(Node, spec.node_name(1))
    runtime = node.status.node_info.container_runtime_version.partition("://")[0]
    if runtime == "process" and not prefers_image:
        return ""
    if runtime != "docker":  # with Docker, the node agent loads it for the pod's sandbox
        from ..images.loading import load_image

        with tempfile.NamedTemporaryFile(prefix="pybernetes-", buffering=0) as archive:
            archive.write(pause.archive(platform.machine()))
            await asyncio.to_thread(load_image, spec, archive.name, name="")
    return pause.IMAGE


class _ProbeRun:
    """The objects of one run. All have the label LABEL, with `name` as its value."""

    def __init__(self, connection: Connection, spec: ClusterSpec, name: str, image: str) -> None:
        self._python_root = "" if mounts.has_whole_host(spec.mounts) else str(node_root.PYTHON_ROOT)
        self._connection = connection
        self._client = connection.client
        self._image = image
        self.name = name

    async def wait_for_service_account(self) -> None:
        """Wait until a new cluster admits pods."""
        if not await self._watch_until(ServiceAccount, "", _is_default_account):
            raise PodError(f"{NAMESPACE} got no default ServiceAccount", SHOW_STATUS)

    async def start_server(self, node: str) -> tuple[str, str]:
        """Start the server; return its Service's ClusterIP and its pod IP."""
        pod_meta = await self._create_pod("server", node, "serve")
        owner = {
            "apiVersion": "v1",
            "kind": "Pod",
            "name": pod_meta["name"],
            "uid": pod_meta["uid"],
        }
        labels = {LABEL: self.name}
        service = {
            "metadata": {"name": self.name, "labels": labels, "ownerReferences": [owner]},
            "spec": {"selector": pod_meta["labels"], "ports": [{"port": probe.PORT}]},
        }
        service = await self._client.create_raw(Service.resource, service, NAMESPACE)
        server = await self._wait_for_pod(pod_meta["name"], "Running")
        selector = f"kubernetes.io/service-name={self.name}"
        if not await self._watch_until(EndpointSlice, selector, _has_ready_endpoint):
            raise PodError("the Service got no endpoint", SHOW_STATUS)
        return service["spec"]["clusterIP"], server.status.pod_ip

    async def run_client(self, node: str, targets: Targets) -> dict[str, str]:
        """Run the client; return each target's error, empty if it works."""
        name = (await self._create_pod("client", node, "probe", json.dumps(targets)))["name"]
        client_pod = await self._wait_for_pod(name, "Succeeded")
        errors_by_target = json.loads(_termination_message(client_pod) or "{}")
        return {**dict.fromkeys(targets, ""), **errors_by_target}

    async def _create_pod(self, role: str, node: str, *arguments: str) -> Json:
        """Create a pod; return its metadata."""
        name = f"{self.name}-{role}"
        pod = {
            "metadata": {"name": name, "labels": {LABEL: self.name, "app": name}},
            "spec": _pod_spec(node, self._image, arguments, self._python_root),
        }
        metadata: Json = (await self._client.create_raw(Pod.resource, pod, NAMESPACE))["metadata"]
        return metadata

    async def _wait_for_pod(self, name: str, phase: str) -> Pod:
        """Return a pod that has reached `phase` or reported its errors. Raises PodError."""

        def is_decided(pod: Pod) -> bool:
            waiting_states = (status.state.waiting for status in pod.status.container_statuses)
            is_blocked = any(waiting and waiting.message for waiting in waiting_states)
            return is_blocked or pod.status.phase in (phase, "Failed")

        pod = await self._watch_until(Pod, f"app={name}", is_decided)
        # A failed client has done its job if its termination message is the JSON of its errors.
        if pod and (pod.status.phase == phase or _termination_message(pod).startswith("{")):
            return pod
        diagnosis = await report.of_object(self._connection, {}, Pod.resource, name, NAMESPACE)
        if diagnosis.findings:
            finding = diagnosis.findings[0]
            details = " ".join([finding.summary, *finding.evidence, *finding.log])
            # `finding.next` is the suggested next step. It is useless if it names this pod, which
            # is about to be deleted.
            fix = ASK_WHY if name in finding.next else finding.next
            raise PodError(details, fix)
        raise PodError(f"a pod did not start within {TIMEOUT_S} s", SHOW_STATUS)

    async def _watch_until[T: (Pod, EndpointSlice, ServiceAccount)](
        self, kind: type[T], selector: str, is_done: Callable[[T], bool]
    ) -> T | None:
        """Return the first object that is done; None after TIMEOUT_S."""
        events = self._client.watch(
            kind, NAMESPACE, resource_version="", label_selector=selector, bookmarks=False
        )
        try:
            async with asyncio.timeout(TIMEOUT_S), aclosing(events):
                async for event in events:
                    if is_done(event.object):
                        return event.object
        except TimeoutError:
            return None
        return None


def _pod_spec(node: str, image: str, arguments: Sequence[str], python_root: str) -> Json:
    """Return the spec of a pod that runs `probe.py` with these arguments.

    If `image` is empty, the pod runs on the host's files: it needs no volumes, and its image name
    is a placeholder. Otherwise it mounts the host's Python, which the node has below `python_root`.
    """
    paths = node_root.python_paths() if image else []
    volumes = {f"host-{number}": path for number, path in enumerate(paths)}
    program = Path(probe.__file__).read_text()
    container = {
        "name": "doctor",
        "image": image or "pybernetes.invalid/host",
        "imagePullPolicy": "Never",
        "command": [os.path.realpath(sys.executable), "-IS", "-c", program, *arguments],
        "env": [{"name": "POD_IP", "valueFrom": {"fieldRef": {"fieldPath": "status.podIP"}}}],
        "volumeMounts": [
            {"name": name, "mountPath": path, "readOnly": True} for name, path in volumes.items()
        ],
        "terminationMessagePolicy": "FallbackToLogsOnError",
    }
    return {
        "containers": [container],
        "volumes": [
            {"name": name, "hostPath": {"path": python_root + path}}
            for name, path in volumes.items()
        ],
        "nodeName": node,
        "tolerations": [{"operator": "Exists"}],
        "restartPolicy": "Never",
        "activeDeadlineSeconds": 3 * TIMEOUT_S,
        "terminationGracePeriodSeconds": 1,
    }


def _is_default_account(account: ServiceAccount) -> bool:
    return account.metadata.name == "default"


def _has_ready_endpoint(endpoints: EndpointSlice) -> bool:
    return any(endpoint.conditions.ready for endpoint in endpoints.endpoints)


def _termination_message(pod: Pod) -> str:
    """Return the termination message of a pod's only container."""
    terminations = (status.state.terminated for status in pod.status.container_statuses)
    return next((termination.message for termination in terminations if termination), "")
