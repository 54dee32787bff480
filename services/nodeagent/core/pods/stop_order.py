"""Plans the termination of a pod: the order of its containers, and their grace periods. Pure.

Source: kubelet, pkg/kubelet/kuberuntime/kuberuntime_termination_order.go and
setTerminationGracePeriod.
"""

from pybernetes.api.core_v1 import Container, Pod
from pybernetes.rules.pod_resources import is_sidecar

from .observed import Observed
from .plan import Inputs, Plan, PodFailure, ReleaseNetwork, RemoveSandbox, StopContainer
from .probes import Kind, probes_of

DEFAULT_GRACE_S = 30
DEADLINE_EXCEEDED = PodFailure(
    "DeadlineExceeded", "Pod was active on the node longer than the specified deadline"
)


def grace_s(pod: Pod) -> int:
    """Return the grace period of a terminating pod."""
    configured = pod.metadata.deletion_grace_period_seconds
    return spec_grace_s(pod) if configured is None else configured


def spec_grace_s(pod: Pod) -> int:
    """Return the pod's terminationGracePeriodSeconds, or the default."""
    configured = pod.spec.termination_grace_period_seconds
    return DEFAULT_GRACE_S if configured is None else configured


def probe_grace_s(pod: Pod, container: Container, failed: Kind) -> int:
    """Return the grace period after a failed probe; the probe's own setting takes precedence.

    Kubernetes: `setTerminationGracePeriod`.
    """
    configured = probes_of(container)[failed].termination_grace_period_seconds
    return spec_grace_s(pod) if configured is None else configured


def terminate(inputs: Inputs, terminal: str) -> Plan:
    """Plan a pod's termination: stop its containers, then release its network or remove it.

    `terminal` is the pod's final phase, or "" for a deleted pod, whose exit codes will decide it.

    Kubernetes: `SyncTerminatingPod`, `SyncTerminatedPod`.
    """
    pod = inputs.pod
    if not pod.spec.containers:  # an orphaned pod, of which only the UID is known
        return Plan(finished=True)
    grace_max_s = inputs.ending.grace_s if inputs.ending else None
    if steps := stop_steps(pod, inputs.observed, grace_max_s):
        return Plan(steps, terminal=terminal)
    # No container runs any more. A pod that has ended but is not deleted only loses its network. A
    # deleted pod loses its sandbox too.
    if terminal and pod.metadata.deletion_timestamp is None:
        has_network = inputs.observed.sandbox is not None
        return Plan((ReleaseNetwork(),) if has_network else (), terminal=terminal)
    if inputs.observed.sandbox is not None:
        return Plan((RemoveSandbox(),), terminal=final_phase(inputs))
    return Plan(finished=True, terminal=final_phase(inputs))


def stop_steps(
    pod: Pod, observed: Observed, grace_max_s: int | None = None
) -> tuple[StopContainer, ...]:
    """Return the steps that stop all containers: regular ones, then sidecars in reverse order.

    They share one grace period, and their preStop hooks start together.

    Kubernetes: `newTerminationOrdering`.
    """
    running = [run.name for run in observed.running()]
    shared_grace_s = grace_s(pod)
    if grace_max_s is not None:
        shared_grace_s = min(shared_grace_s, grace_max_s)
    sidecars = [
        container.name
        for container in reversed(pod.spec.init_containers)
        if is_sidecar(container) and container.name in running
    ]
    stopped_earlier = tuple(name for name in running if name not in sidecars)
    steps = [
        StopContainer(name, shared_grace_s, f"Stopping container {name}")
        for name in stopped_earlier
    ]
    for name in sidecars:
        steps.append(
            StopContainer(name, shared_grace_s, f"Stopping container {name}", after=stopped_earlier)
        )
        stopped_earlier += (name,)
    return tuple(steps)


def final_phase(inputs: Inputs) -> str:
    """Return a stopped pod's terminal phase: Succeeded only if all containers exited with 0.

    Controllers that replace only terminal pods wait for this phase.
    """
    if inputs.pod.status.phase in ("Succeeded", "Failed"):
        return inputs.pod.status.phase
    latest_runs = [
        inputs.observed.newest(container.name) for container in inputs.pod.spec.containers
    ]
    have_all_succeeded = all(run is not None and run.exit_code == 0 for run in latest_runs)
    return "Succeeded" if have_all_succeeded else "Failed"
