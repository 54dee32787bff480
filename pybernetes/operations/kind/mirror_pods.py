"""The mirror pods that represent a cluster's services, and their status. Pure."""

import re
import signal
from collections.abc import Mapping
from datetime import datetime
from typing import Any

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
from pybernetes.services.nodeagent.core.pods.static import static_pod

NAMESPACE = "kube-system"
COMPONENTS = {
    "store-1": "etcd",
    "apiserver": "kube-apiserver",
    "controller": "kube-controller-manager",
    "scheduler": "kube-scheduler",
    "proxy": "kube-proxy",
}
"""kubeadm's component names, by process name."""


def pod_of(process: Process, node: str) -> Pod:
    """Return the static pod that stands for a process, with kubeadm's name and labels."""
    name = COMPONENTS[process.name]
    labels = {"component": name, "tier": "control-plane"}
    command = [process.program, *process.flags]
    tree = {
        "apiVersion": "v1",
        "kind": "Pod",
        "metadata": {
            "name": name,
            "namespace": NAMESPACE,
            "labels": {"k8s-app": name} if process.name == "proxy" else labels,
        },
        "spec": {
            "hostNetwork": True,
            "priorityClassName": "system-node-critical",
            "containers": [{"name": name, "image": process.program, "command": command}],
        },
    }
    return static_pod(tree, process.name, node)


def status_of(pod: Pod, process: Mapping[str, Any], node_ip: str, now: datetime) -> PodStatus:
    """Derive a pod's status from the supervisor's. Timestamps change only on transitions."""
    is_ready = process["state"] == "ready"
    before = {(each.type, each.status): each.last_transition_time for each in pod.status.conditions}
    conditions = dict.fromkeys(("Initialized", "Ready", "ContainersReady", "PodScheduled"), "True")
    conditions |= dict.fromkeys(("Ready", "ContainersReady"), str(is_ready))
    return PodStatus(
        observed_generation=pod.status.observed_generation,
        phase="Running",
        conditions=tuple(
            PodCondition(type=key[0], status=key[1], last_transition_time=before.get(key) or now)
            for key in conditions.items()
        ),
        host_ip=node_ip,
        host_ips=(HostIP(ip=node_ip),),
        pod_ip=node_ip,
        pod_ips=(PodIP(ip=node_ip),),
        start_time=pod.status.start_time or now,
        container_statuses=(_container_status(pod, process, now),),
        qos_class="BestEffort",
    )


def _container_status(pod: Pod, process: Mapping[str, Any], now: datetime) -> ContainerStatus:
    container, pid, detail = pod.spec.containers[0], process["pid"], process["detail"]
    container_id = f"process://{pid}" if pid else ""
    before = next(iter(pod.status.container_statuses), ContainerStatus())
    if not pid:
        state = ContainerState(
            waiting=ContainerStateWaiting(reason="CrashLoopBackOff", message=detail)
        )
    elif before.container_id == container_id:
        state = before.state
    else:
        state = ContainerState(running=ContainerStateRunning(started_at=now))
    ended = ContainerStateTerminated(exit_code=_exit_code(detail), reason="Error", message=detail)
    return ContainerStatus(
        name=container.name,
        image=container.image,
        container_id=container_id,
        state=state,
        last_state=ContainerState(terminated=ended if detail else None),
        ready=process["state"] == "ready",
        started=bool(pid),
        restart_count=process["restarts"],
    )


def _exit_code(detail: str) -> int:
    """Return the exit code in the supervisor's description of an exit."""
    if match := re.match(r"exited with (\d+)", detail):
        return int(match[1])
    if match := re.match(r"killed by (SIG\w+)", detail):
        return 128 + signal.Signals[match[1]]
    return 128 + signal.SIGKILL if detail.startswith("hung") else 128
