"""The mirror pods that represent a cluster's services, and their status. Pure.

Scripts for kind look for pods such as kube-apiserver and etcd. Our services are processes of a
supervisor, so a node publishes a mirror pod for each, with the state that the supervisor reports.
"""

from collections.abc import Mapping
from datetime import datetime
from typing import Any, NamedTuple

from pybernetes.api.core_v1 import (
    ContainerState,
    ContainerStateRunning,
    ContainerStateTerminated,
    ContainerStateWaiting,
    ContainerStatus,
    HostIP,
    Pod,
    PodCondition,
    PodIP,
    PodStatus,
)
from pybernetes.cluster.plan import Process
from pybernetes.engine.container import START_ERROR_CODE
from pybernetes.engine.shim.exit_codes import SIGNAL_BASE
from pybernetes.services.nodeagent.core.pods.static import static_pod


class Component(NamedTuple):
    """A system pod that kind clusters have, and the name of our process that does its work."""

    name: str
    process: str
    labels: dict[str, str]
    namespace: str = "kube-system"


def _control_plane(name: str, process: str) -> Component:
    return Component(name, process, {"component": name, "tier": "control-plane"})


STORAGE_NAMESPACE = "local-path-storage"
COMPONENTS = (
    _control_plane("etcd", "store-1"),
    _control_plane("kube-apiserver", "apiserver"),
    _control_plane("kube-controller-manager", "controller"),
    _control_plane("kube-scheduler", "scheduler"),
    Component("kube-proxy", "proxy", {"k8s-app": "kube-proxy"}),
    Component("kindnet", "proxy", {"app": "kindnet", "k8s-app": "kindnet", "tier": "node"}),
)
ADDONS = (
    Component("coredns", "proxy", {"k8s-app": "kube-dns"}),
    Component(
        "local-path-provisioner", "controller", {"app": "local-path-provisioner"}, STORAGE_NAMESPACE
    ),
)
"""The components that have a Deployment in kind."""
PAUSE_IMAGE = "registry.k8s.io/pause:3.10"


def pod_of(component: Component, process: Process, node: str) -> Pod:
    """Return the static pod that stands for a process, with kind's name and labels."""
    name = component.name
    command = [process.program, *process.flags]
    tree = {
        "apiVersion": "v1",
        "kind": "Pod",
        "metadata": {"name": name, "namespace": component.namespace, "labels": component.labels},
        "spec": {
            "hostNetwork": True,
            "priorityClassName": "system-node-critical",
            "containers": [{"name": name, "image": process.program, "command": command}],
        },
    }
    return static_pod(tree, process.name, node)


def deployment_of(addon: Component) -> dict[str, Any]:
    """Return a Deployment that scripts can wait for.

    It has zero replicas, because the mirror pod already represents the add-on.
    """
    template = {
        "metadata": {"labels": addon.labels},
        "spec": {"containers": [{"name": addon.name, "image": PAUSE_IMAGE}]},
    }
    return {
        "metadata": {"name": addon.name, "labels": addon.labels},
        "spec": {"replicas": 0, "selector": {"matchLabels": addon.labels}, "template": template},
    }


def status_of(
    pod: Pod, process: Mapping[str, Any], exit_code: int | None, node_ip: str, now: datetime
) -> PodStatus:
    """Derive a pod's status from its `process`, an entry of the supervisor's status.

    `exit_code` is that of the process's last exit. Timestamps change only on transitions.
    """
    ready_status = str(process["state"] == "ready")
    statuses = {
        "Initialized": "True",
        "Ready": ready_status,
        "ContainersReady": ready_status,
        "PodScheduled": "True",
    }
    transition_times = {
        (old.type, old.status): old.last_transition_time for old in pod.status.conditions
    }
    return PodStatus(
        observed_generation=pod.status.observed_generation,
        phase="Running",
        conditions=tuple(
            PodCondition(
                type=kind,
                status=status,
                last_transition_time=transition_times.get((kind, status)) or now,
            )
            for kind, status in statuses.items()
        ),
        host_ip=node_ip,
        host_ips=(HostIP(ip=node_ip),),
        pod_ip=node_ip,
        pod_ips=(PodIP(ip=node_ip),),
        start_time=pod.status.start_time or now,
        container_statuses=(_container_status(pod, process, exit_code, now),),
        qos_class="BestEffort",
    )


def _container_status(
    pod: Pod, process: Mapping[str, Any], exit_code: int | None, now: datetime
) -> ContainerStatus:
    container = pod.spec.containers[0]
    pid = process["pid"]
    detail = process["detail"]
    container_id = f"process://{pid}" if pid else ""
    previous = next(iter(pod.status.container_statuses), ContainerStatus())
    if not pid:
        state = ContainerState(
            waiting=ContainerStateWaiting(reason="CrashLoopBackOff", message=detail)
        )
    elif previous.container_id == container_id:
        state = previous.state
    else:
        state = ContainerState(running=ContainerStateRunning(started_at=now))
    last_termination = ContainerStateTerminated(
        exit_code=_container_exit_code(exit_code), reason="Error", message=detail
    )
    return ContainerStatus(
        name=container.name,
        image=container.image,
        container_id=container_id,
        state=state,
        last_state=ContainerState(terminated=last_termination if detail else None),
        ready=process["state"] == "ready",
        started=bool(pid),
        restart_count=process["restarts"],
    )


def _container_exit_code(exit_code: int | None) -> int:
    """Convert a process's exit code or negated signal; None means that it could not be started."""
    if exit_code is None:
        return START_ERROR_CODE
    # As in a shell, a signal becomes 128 plus its number: -9 becomes 137.
    return exit_code if exit_code >= 0 else SIGNAL_BASE - exit_code
