"""The rules of `pybernetes why` for pods: on a failed node, not scheduled, not starting, or failed.

`check` follows a pod's life (its PVCs, scheduling, containers and readiness), and reports the first
stage that has a problem. The scheduler's message, which some rules parse, is worded as in
Kubernetes.
"""

import re
from collections.abc import Iterator
from datetime import timedelta
from typing import Final

from pybernetes.api.apps_v1 import StatefulSet
from pybernetes.api.core_v1 import Node, Pod, PodCondition
from pybernetes.contracts.node_autoscaling import NOT_TRIGGERED
from pybernetes.machinery.conditions import is_ready

from . import (
    changes,
    containers,
    node_faults,
    node_fit,
    nodes,
    probes,
    start_errors,
    steps,
    storage,
    volume_nodes,
)
from .findings import WARNING, LogRequest, Ref
from .inquiry import (
    APPLY_GRACE,
    CONTROLLER_GRACE,
    WAITING,
    Cause,
    Inquiry,
    abbreviate,
    creation_time,
    find_condition,
    last_transition,
    message_of,
    waiting_cause,
)
from .probes import ContainerRun
from .snapshot import Lookup, controller_reference, is_plainly_healthy
from .steps import Steps

SCHEDULER_GRACE: Final = timedelta(minutes=1)
"""The grace period for a pod that no scheduler has processed; thousands may be queued before it."""
START_GRACE: Final = timedelta(minutes=5)
"""The grace period for a starting pod without errors; image pulls and migrations can be slow."""

_NO_NODES: Final = re.compile(r"0/\d+ nodes are available: (?P<reasons>.*?)\.(?: [a-z]|$)")
"""Matches the first sentence of "0/3 nodes are available: 3 Insufficient cpu. preemption: ..."."""
_NODE_COUNT: Final = re.compile(r"(?:^|(?<=, ))\d+ ")
"""Matches the number of nodes in front of each of the scheduler's reasons."""
_DEVICE_TAINT_RULES: Final = Lookup(Ref.to_all("devicetaintrules.resource.k8s.io"))
_SCHEDULING_ADVICE: Final = (
    ("Insufficient", "Unless you add nodes, lower the pod's resource requests"),
    (
        "node affinity/selector",
        "Unless you label a node, correct the pod's nodeSelector or affinity",
    ),
    ("taint", "Unless you remove the taint, add a toleration to the pod"),
)
"""Phrases of the scheduler's reasons, each with its advice. The first match wins."""


def check(inquiry: Inquiry, pod: Pod) -> Iterator[Cause]:
    """Yield a pod's faults.

    A failed pod that has a controller is reported by the controller's rule.
    """
    if pod.status.phase == "Succeeded":
        return
    if pod.status.phase == "Failed":
        if controller_reference(pod) is None:
            yield explain_failure(inquiry, pod)
        return
    if node_cause := nodes.check_ready(inquiry, pod.spec.node_name):
        yield node_cause.affecting(Ref.of(pod))
        return
    if partition := node_faults.check(inquiry, pod.spec.node_name):
        yield partition.affecting(Ref.of(pod))
    # A pod that is ready, has never restarted and has no Events needs no closer look.
    if not is_plainly_healthy(pod) or inquiry.snapshot.events_of(Ref.of(pod)):
        blocks_rollout = _blocks_rollout(inquiry, pod)
        for cause in _check_unfinished(inquiry, pod):
            if blocks_rollout and cause.reason != WAITING and cause.root.kind != "Node":
                note = "The StatefulSet has a newer template, but waits for this pod to be ready."
                next_steps = changes.delete(Ref.of(pod), "Delete the pod to apply that template")
                yield cause._replace(evidence=[*cause.evidence, note], next_steps=next_steps)
            else:
                yield cause


def explain_failure(inquiry: Inquiry, pod: Pod) -> Cause:
    """Return why a pod has failed."""
    ref = Ref.of(pod)
    status = pod.status
    if not status.reason:
        # Sidecars are checked last: they are stopped as a result of the pod's failure.
        for run in sorted(_container_runs(pod), key=_is_sidecar):
            termination = run.status.state.terminated
            if termination is not None and termination.exit_code:
                return containers.explain_exit(inquiry, run, termination)
    reason = status.reason or "PodFailed"
    outcome = "was evicted" if reason == "Evicted" else f"has failed ({reason})"
    summary = f"{inquiry.pod_title(pod)} {outcome}."
    next_steps = steps.kubectl(
        "A failed pod never restarts. Check the cause in its events", "describe", ref
    )
    return Cause(
        reason=reason,
        summary=summary,
        chain=(ref,),
        evidence=[status.message.strip()] if status.message else [],
        next_steps=next_steps,
    )


def _is_sidecar(run: ContainerRun) -> bool:
    return run.container.restart_policy == "Always"


def _blocks_rollout(inquiry: Inquiry, pod: Pod) -> bool:
    """Return whether a pod has an outdated template, and its StatefulSet waits for it to be ready.

    An ordered rolling update does not replace an unready pod, even after the template is corrected.
    """
    owner = inquiry.snapshot.controller_of(pod)
    if not isinstance(owner, StatefulSet) or owner.spec.pod_management_policy == "Parallel":
        return False
    rolling = owner.spec.update_strategy.rolling_update
    revision = pod.metadata.labels.get("controller-revision-hash", "")
    is_outdated = owner.status.update_revision not in ("", revision)
    is_manual = owner.spec.update_strategy.type == "OnDelete" or (rolling and rolling.partition)
    return is_outdated and not is_manual


def _check_unfinished(inquiry: Inquiry, pod: Pod) -> list[Cause]:
    """Return the problems of the first stage of a pod's life that has any."""
    if pod.status.phase != "Running":
        pvc_causes = list(storage.check_pod(inquiry, pod))
        if pvc_causes:
            return pvc_causes
    if not pod.spec.node_name:
        return [_explain_unscheduled(inquiry, pod)]
    results = (containers.check(inquiry, run) for run in _container_runs(pod))
    container_causes = [cause for cause in results if cause]
    if container_causes or is_ready(pod):
        return container_causes
    return list(_check_starting(inquiry, pod))


def _container_runs(pod: Pod) -> Iterator[ContainerRun]:
    """Yield each container that has a status, init containers first."""
    for status in pod.status.init_container_statuses:
        for container in pod.spec.init_containers:
            if container.name == status.name:
                yield ContainerRun(pod, container, status, is_init=True)
    for status in pod.status.container_statuses:
        for container in pod.spec.containers:
            if container.name == status.name:
                yield ContainerRun(pod, container, status, is_init=False)


def _explain_unscheduled(inquiry: Inquiry, pod: Pod) -> Cause:
    """Return why a pod has no node."""
    ref = Ref.of(pod)
    scheduled = find_condition(pod, "PodScheduled")
    subject = inquiry.pod_title(pod)
    if gates := abbreviate(gate.name for gate in pod.spec.scheduling_gates):
        advice = "Check the controller that should remove the gate, or remove it yourself"
        patch = ("--type=merge", "-p", '{"spec":{"schedulingGates":null}}')
        next_steps = steps.kubectl(advice, "patch", ref, *patch, field=steps.GATES)
        summary = f"{subject} is waiting for scheduling gate {gates}."
        report_after = creation_time(pod) + CONTROLLER_GRACE
        return Cause(
            reason="SchedulingGated",
            summary=summary,
            chain=(ref,),
            next_steps=next_steps,
            severity=WARNING,
            report_after=report_after,
        )
    if scheduled is None or scheduled.status != "False":
        summary = f'{subject} is still waiting for scheduler "{pod.spec.scheduler_name}".'
        next_steps = steps.advise(
            "Check the pod's schedulerName, and that this scheduler is running"
        )
        is_default = pod.spec.scheduler_name in ("", "default-scheduler")
        report_after = creation_time(pod) + (SCHEDULER_GRACE if is_default else CONTROLLER_GRACE)
        return Cause(
            reason="NotScheduled",
            summary=summary,
            chain=(ref,),
            next_steps=next_steps,
            report_after=report_after,
        )
    if volume_cause := volume_nodes.check(inquiry, pod):
        return volume_cause
    if node_cause := nodes.check_any_ready(inquiry):
        return node_cause.affecting(ref)
    return _explain_unschedulable(inquiry, pod, scheduled)


def _explain_unschedulable(inquiry: Inquiry, pod: Pod, scheduled: PodCondition) -> Cause:
    """Return why the scheduler has rejected all nodes, from the pod's PodScheduled condition."""
    ref = Ref.of(pod)
    message = scheduled.message
    reasons = inquiry.cached(("unschedulable", message), lambda: _scheduler_reasons(message))
    # Preempted pods, or the old pods of a rollout, are about to make room.
    is_making_room = pod.status.nominated_node_name or (
        inquiry.top_owner(pod) in _shrinking_workloads(inquiry)
    )
    report_after = last_transition(scheduled) + (SCHEDULER_GRACE if is_making_room else APPLY_GRACE)
    summary = f"{inquiry.pod_title(pod)} cannot be scheduled: {reasons}."
    details, next_steps = node_fit.explain_insufficient_resources(inquiry, pod, reasons)
    if "cannot allocate all claims" in reasons:
        details += _device_taints(inquiry)
        next_steps = next_steps or steps.kubectl_get(
            "Check its claims", ref.namespace, "resourceclaims"
        )
    # A node that is not ready has a taint, which the pod should not tolerate.
    if "taint" in reasons and (node_cause := nodes.check_candidates(inquiry, pod)):
        details = [*details, node_cause.summary]
        next_steps = node_cause.next_steps + next_steps
    next_steps = next_steps or _scheduling_step(inquiry, pod, reasons)
    autoscaler_refusals = [
        message_of(event) for event in inquiry.warning_events(pod, NOT_TRIGGERED)[:1]
    ]
    return Cause(
        reason="Unschedulable",
        summary=summary,
        chain=(ref,),
        evidence=[message, *details, *autoscaler_refusals],
        next_steps=next_steps,
        report_after=report_after,
    )


def _device_taints(inquiry: Inquiry) -> Iterator[str]:
    """Yield the DeviceTaintRules that may keep a claim from its devices."""
    for ref, tree in inquiry.snapshot.look_up(_DEVICE_TAINT_RULES).items():
        selector = tree["spec"].get("deviceSelector")
        taint = tree["spec"]["taint"]
        if selector is not None and taint["effect"] != "None":
            # For example, {"driver": "gpu", "pool": "a"} becomes "driver gpu, pool a".
            devices = ", ".join(map(" ".join, selector.items())) or "all drivers"
            yield (
                f"{ref.title} withholds the devices of {devices} from claims that do not tolerate"
                f" {taint['key']}."
            )


def _scheduling_step(inquiry: Inquiry, pod: Pod, reasons: str) -> Steps:
    """Return the advice that fits the scheduler's reasons for rejecting all nodes."""
    all_nodes = inquiry.snapshot.list(Node)
    absent_labels = _absent_labels(inquiry, pod) if "node affinity/selector" in reasons else {}
    if absent_labels:
        advice = "Correct the pod's nodeSelector or affinity"
        if node := node_fit.node_to_label(inquiry, pod, absent_labels):
            hint = "No node has a label that the pod needs. Label a node"
            pairs = map("=".join, absent_labels.items())
            field = ("metadata", "labels", min(absent_labels))  # a field that the command changes
            label_node = steps.kubectl(hint, "label", node, *pairs, field=field)
            return label_node + changes.edit_pod_spec(inquiry, pod, advice)
        hint = "No node has a label that the pod needs; with it, no node would accept it either"
        return changes.edit_pod_spec(inquiry, pod, f"{hint}. {advice}")
    if "pod anti-affinity rules" in reasons:
        return node_fit.anti_affinity_steps(inquiry, pod)
    for phrase, advice in _SCHEDULING_ADVICE:
        if phrase in reasons:
            return changes.edit_pod_spec(inquiry, pod, advice)
    cordoned = inquiry.cached(
        "cordoned", lambda: sorted(Ref.of(node) for node in all_nodes if node.spec.unschedulable)
    )
    if "unschedulable" in reasons and cordoned:
        return steps.kubectl("Uncordon a node", "uncordon", cordoned[0])
    return steps.kubectl_get("Check the nodes", "", "nodes", "-o", "wide")


def _absent_labels(inquiry: Inquiry, pod: Pod) -> dict[str, str]:
    """Return the labels that a pod requires and whose key no node has."""
    all_nodes = inquiry.snapshot.list(Node) if inquiry.snapshot.has_read(Node) else ()
    node_label_keys = inquiry.cached(
        "node labels", lambda: {key for node in all_nodes for key in node.metadata.labels}
    )
    wanted = dict(pod.spec.node_selector)
    affinity = pod.spec.affinity.node_affinity if pod.spec.affinity else None
    required = affinity.required_during_scheduling_ignored_during_execution if affinity else None
    if required and required.node_selector_terms:
        # The terms are alternatives, so it is enough to satisfy the first.
        for expression in required.node_selector_terms[0].match_expressions:
            if expression.operator in ("In", "Exists"):
                wanted.setdefault(expression.key, next(iter(expression.values), ""))
    if not node_label_keys:  # no node's labels are known, so none can be called absent
        return {}
    return {key: value for key, value in sorted(wanted.items()) if key not in node_label_keys}


def _scheduler_reasons(message: str) -> str:
    """Return the scheduler's reasons without its counts, which change from pod to pod."""
    match = _NO_NODES.match(message)
    if match is None:
        return message.rstrip(".")
    reasons = _NODE_COUNT.sub("", match["reasons"]).split(", ")
    return ", ".join(sorted(reasons))


def _shrinking_workloads(inquiry: Inquiry) -> set[Ref]:
    """Return the workloads that have terminating pods."""
    pods = (obj for obj in inquiry.snapshot.terminating() if isinstance(obj, Pod))
    return inquiry.cached("shrinking", lambda: set(map(inquiry.top_owner, pods)))


def _check_starting(inquiry: Inquiry, pod: Pod) -> Iterator[Cause]:
    """Yield why a scheduled pod is not ready, although none of its containers has a problem."""
    ref = Ref.of(pod)
    ready = find_condition(pod, "Ready")
    sandbox = find_condition(pod, "PodReadyToStartContainers")
    has_sandbox = sandbox is not None and sandbox.status == "True"
    sandbox_failures = [] if has_sandbox else inquiry.warning_events(pod, "FailedCreatePodSandBox")
    if sandbox_failures:
        event = sandbox_failures[0]
        summary = f"{inquiry.pod_title(pod)} cannot start: its sandbox cannot be created."
        report_after = creation_time(pod) + CONTROLLER_GRACE
        next_steps = steps.kubectl("Check the node's runtime and network", "describe", ref)
        general_cause = Cause(
            reason=event.reason,
            summary=summary,
            chain=(ref,),
            evidence=[message_of(event)],
            next_steps=next_steps,
            report_after=report_after,
        )
        yield start_errors.check_needs_root(inquiry, pod, event.message) or general_cause
        return
    if ready is not None and ready.reason == "ReadinessGatesNotReady":
        next_steps = steps.advise("Check the controller that should set the gate's condition")
        summary = f"{inquiry.pod_title(pod)} is not ready because of a readiness gate."
        report_after = last_transition(ready) + CONTROLLER_GRACE
        yield Cause(
            reason=ready.reason,
            summary=summary,
            chain=(ref,),
            evidence=[ready.message],
            next_steps=next_steps,
            severity=WARNING,
            report_after=report_after,
        )
        return
    last_progress = max(creation_time(pod), last_transition(ready), last_transition(sandbox))
    is_late = inquiry.now >= last_progress + START_GRACE
    # A startup probe sets its own deadline, which may be later.
    awaits_startup_probe = any(
        run.container.startup_probe and run.status.state.running
        for run in _container_runs(pod)
        if not run.status.started
    )
    is_stuck = is_late and pod.status.phase != "Running" and not awaits_startup_probe
    if not (is_stuck or inquiry.wants_details):
        return
    if cause := _explain_wait(inquiry, pod):
        yield cause._replace(reason="StuckStarting", fallback_for=None) if is_stuck else cause


def _explain_wait(inquiry: Inquiry, pod: Pod) -> Cause | None:
    """Return what a pod without errors waits for; None if all containers are ready or finished."""
    ref = Ref.of(pod)
    runs = [*_container_runs(pod)]
    describe = steps.kubectl("Check the pod's events", "describe", ref)
    if not runs:
        evidence = [f"It is on node {pod.spec.node_name}."]
        summary = f"{inquiry.pod_title(pod)} has not been started by its node yet."
        return waiting_cause(ref, summary, evidence, describe)
    for run in runs:
        status = run.status
        container = run.container
        if status.ready or status.state.terminated is not None:
            continue
        if status.state.running is None:
            evidence = [f"Its image is {container.image}."]
            return waiting_cause(ref, f"{run.title} is being created.", evidence, describe)
        kind = "readiness"
        probe = container.readiness_probe
        if status.started is False and container.startup_probe:
            kind = "startup"
            probe = container.startup_probe
        summary = f"has not passed its {kind} probe yet" if probe else "has not finished yet"
        evidence = [f"Probe: {probes.describe(probe)}"] if probe else []
        next_steps = steps.kubectl(
            "Follow the container's log", "logs", ref, "-c", container.name, "-f"
        )
        log = LogRequest(ref.namespace, ref.name, container.name, previous=False)
        return waiting_cause(ref, f"{run.title} {summary}.", evidence, next_steps)._replace(log=log)
    return None
