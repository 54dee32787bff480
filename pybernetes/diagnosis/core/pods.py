"""Pods: on a failed node, not scheduled, not starting, or failed."""

import re
from collections.abc import Iterator
from datetime import timedelta
from typing import Final

from pybernetes.api.apps_v1 import StatefulSet
from pybernetes.api.core_v1 import Node, Pod
from pybernetes.contracts.node_autoscaling import NOT_TRIGGERED
from pybernetes.machinery.conditions import is_ready

from . import changes, containers, node_fit, nodes, probes, steps, storage
from .findings import WARNING, LogRequest, Ref
from .inquiry import (
    APPLY_GRACE,
    CONTROLLER_GRACE,
    WAITING,
    Cause,
    Inquiry,
    abbreviate,
    condition,
    created,
    last_transition,
    message_of,
    waiting,
)
from .probes import Run
from .snapshot import Lookup, controller_reference, is_plainly_healthy
from .steps import Steps

SCHEDULER_GRACE: Final = timedelta(minutes=1)
"""The grace period for a pod that no scheduler has processed; thousands may be queued before it."""
START_GRACE: Final = timedelta(minutes=5)
"""The grace period for a starting pod without errors; image pulls and migrations can be slow."""

_NO_NODES: Final = re.compile(r"0/\d+ nodes are available: (.*?)\.(?: [a-z]|$)")
_COUNT: Final = re.compile(r"(?:^|(?<=, ))\d+ ")
_TAINT_RULES: Final = Lookup(Ref("devicetaintrules.resource.k8s.io", "", "", ""))
_SCHEDULING_STEPS: Final = (
    ("Insufficient", "Unless you add nodes, lower the pod's resource requests"),
    (
        "node affinity/selector",
        "Unless you label a node, correct the pod's nodeSelector or affinity",
    ),
    ("taint", "Unless you remove the taint, add a toleration to the pod"),
)


def check(inquiry: Inquiry, pod: Pod) -> Iterator[Cause]:
    """Yield a pod's faults.

    A failed pod that has a controller is reported by the controller's rule.
    """
    if pod.status.phase == "Succeeded":
        return
    if pod.status.phase == "Failed":
        if controller_reference(pod) is None:
            yield failure(inquiry, pod)
    elif node_cause := nodes.not_ready(inquiry, pod.spec.node_name):
        yield node_cause.through(Ref.of(pod))
    elif not is_plainly_healthy(pod) or inquiry.snapshot.events_of(Ref.of(pod)):
        causes = _unfinished(inquiry, pod)
        if _blocks_rollout(inquiry, pod):
            note = "The StatefulSet has a newer template, but waits for this pod to be ready."
            step = changes.delete(Ref.of(pod), "Delete the pod to apply that template")
            causes = (
                item
                if item.reason == WAITING
                else item._replace(evidence=[*item.evidence, note], next=step)
                for item in causes
            )
        yield from causes


def failure(inquiry: Inquiry, pod: Pod) -> Cause:
    """Return why a pod has failed."""
    ref = Ref.of(pod)
    status = pod.status
    if not status.reason:
        # Sidecars are checked last: they are stopped as a result of the pod's failure.
        for run in sorted(_runs(pod), key=lambda each: each.container.restart_policy == "Always"):
            if (end := run.status.state.terminated) is not None and end.exit_code:
                return containers.ended(inquiry, run, end)
    reason = status.reason or "PodFailed"
    outcome = "was evicted" if reason == "Evicted" else f"has failed ({reason})"
    summary = f"{inquiry.subject(pod)} {outcome}."
    step = steps.kubectl(
        "A failed pod never restarts. Check the cause in its events", "describe", ref
    )
    return Cause(reason, summary, (ref,), [status.message.strip()] if status.message else [], step)


def _blocks_rollout(inquiry: Inquiry, pod: Pod) -> bool:
    """Return whether a pod is of a bad revision of a StatefulSet that has since been corrected."""
    owner = inquiry.snapshot.controller_of(pod)
    if not isinstance(owner, StatefulSet) or owner.spec.pod_management_policy == "Parallel":
        return False
    rolling = owner.spec.update_strategy.rolling_update
    revision = pod.metadata.labels.get("controller-revision-hash", "")
    is_outdated = owner.status.update_revision not in ("", revision)
    is_manual = owner.spec.update_strategy.type == "OnDelete" or (rolling and rolling.partition)
    return is_outdated and not is_manual


def _unfinished(inquiry: Inquiry, pod: Pod) -> Iterator[Cause]:
    if pod.status.phase != "Running" and (causes := [*storage.of_pod(inquiry, pod)]):
        yield from causes
    elif not pod.spec.node_name:
        yield _unscheduled(inquiry, pod)
    elif causes := [item for run in _runs(pod) if (item := containers.check(inquiry, run))]:
        yield from causes
    elif not is_ready(pod):
        yield from _starting(inquiry, pod)


def _runs(pod: Pod) -> Iterator[Run]:
    for is_init, specs, statuses in (
        (True, pod.spec.init_containers, pod.status.init_container_statuses),
        (False, pod.spec.containers, pod.status.container_statuses),
    ):
        for status in statuses:
            yield from (
                Run(pod, item, status, is_init) for item in specs if item.name == status.name
            )


def _unscheduled(inquiry: Inquiry, pod: Pod) -> Cause:
    ref = Ref.of(pod)
    scheduled = condition(pod, "PodScheduled")
    subject = inquiry.subject(pod)
    if gates := abbreviate(each.name for each in pod.spec.scheduling_gates):
        advice = "Check the controller that should remove the gate, or remove it yourself"
        patch = ("--type=merge", "-p", '{"spec":{"schedulingGates":null}}')
        step = steps.kubectl(advice, "patch", ref, *patch, field=steps.GATES)
        summary = f"{subject} is waiting for scheduling gate {gates}."
        due = created(pod) + CONTROLLER_GRACE
        return Cause("SchedulingGated", summary, (ref,), (), step, WARNING, due)
    if scheduled is None or scheduled.status != "False":
        summary = f'{subject} is still waiting for scheduler "{pod.spec.scheduler_name}".'
        step = steps.say("Check the pod's schedulerName, and that this scheduler is running")
        is_default = pod.spec.scheduler_name in ("", "default-scheduler")
        due = created(pod) + (SCHEDULER_GRACE if is_default else CONTROLLER_GRACE)
        return Cause("NotScheduled", summary, (ref,), (), step, due=due)
    if node_cause := nodes.all_not_ready(inquiry):
        return node_cause.through(ref)
    message = scheduled.message
    reasons = inquiry.once(("unschedulable", message), lambda: _reasons(message))
    # Preempted pods, or the old pods of a rollout, are about to make room.
    is_making_room = pod.status.nominated_node_name or inquiry.top(pod) in _shrinking(inquiry)
    due = last_transition(scheduled) + (SCHEDULER_GRACE if is_making_room else APPLY_GRACE)
    summary = f"{subject} cannot be scheduled: {reasons}."
    sizes, step = node_fit.sizes(inquiry, pod, reasons)
    if "cannot allocate all claims" in reasons:
        sizes += _device_taints(inquiry)
        step = step or steps.get("Check its claims", ref.namespace, "resourceclaims")
    step = step or _scheduling_step(inquiry, pod, reasons)
    refusals = [message_of(each) for each in inquiry.warnings(pod, NOT_TRIGGERED)[:1]]
    return Cause("Unschedulable", summary, (ref,), [message, *sizes, *refusals], step, due=due)


def _device_taints(inquiry: Inquiry) -> Iterator[str]:
    """Yield the DeviceTaintRules that may keep a claim from its devices."""
    for ref, tree in inquiry.snapshot.look_up(_TAINT_RULES).items():
        selector = tree["spec"].get("deviceSelector")
        taint = tree["spec"]["taint"]
        if selector is not None and taint["effect"] != "None":
            devices = ", ".join(map(" ".join, selector.items())) or "all drivers"
            yield (
                f"{ref.title} withholds the devices of {devices} from claims that do not tolerate"
                f" {taint['key']}."
            )


def _scheduling_step(inquiry: Inquiry, pod: Pod, reasons: str) -> Steps:
    all_nodes = inquiry.snapshot.list(Node)
    if "node affinity/selector" in reasons and (labels := _absent_labels(inquiry, pod)):
        advice = "Correct the pod's nodeSelector or affinity"
        if node := node_fit.node_to_label(inquiry, pod, labels):
            hint = "No node has a label that the pod needs. Label a node"
            pairs = map("=".join, labels.items())
            field = ("metadata", "labels", min(labels))
            label = steps.kubectl(hint, "label", node, *pairs, field=field)
            return label + changes.step(inquiry, pod, advice)
        hint = "No node has a label that the pod needs; with it, no node would accept it either"
        return changes.step(inquiry, pod, f"{hint}. {advice}")
    if "pod anti-affinity rules" in reasons:
        return node_fit.anti_affinity_steps(inquiry, pod)
    if advice := next((step for word, step in _SCHEDULING_STEPS if word in reasons), ""):
        return changes.step(inquiry, pod, advice)
    cordoned = inquiry.once(
        "cordoned", lambda: sorted(Ref.of(x) for x in all_nodes if x.spec.unschedulable)
    )
    if "unschedulable" in reasons and cordoned:
        return steps.kubectl("Uncordon a node", "uncordon", cordoned[0])
    return steps.get("Check the nodes", "", "nodes", "-o", "wide")


def _absent_labels(inquiry: Inquiry, pod: Pod) -> dict[str, str]:
    """Return the labels that a pod requires and whose key no node has."""
    all_nodes = inquiry.snapshot.list(Node) if inquiry.snapshot.has_read(Node) else ()
    keys = inquiry.once("node labels", lambda: {x for n in all_nodes for x in n.metadata.labels})
    wanted = dict(pod.spec.node_selector)
    affinity = pod.spec.affinity.node_affinity if pod.spec.affinity else None
    required = affinity.required_during_scheduling_ignored_during_execution if affinity else None
    for term in required.node_selector_terms[:1] if required else ():
        for each in term.match_expressions:
            if each.operator in ("In", "Exists"):
                wanted.setdefault(each.key, next(iter(each.values), ""))
    return {key: value for key, value in sorted(wanted.items()) if keys and key not in keys}


def _reasons(message: str) -> str:
    """Return the scheduler's reasons without its counts, which change from pod to pod."""
    match = _NO_NODES.match(message)
    return ", ".join(sorted(_COUNT.sub("", match[1]).split(", "))) if match else message.rstrip(".")


def _shrinking(inquiry: Inquiry) -> set[Ref]:
    """Return the workloads that have terminating pods."""
    pods = (each for each in inquiry.snapshot.terminating() if isinstance(each, Pod))
    return inquiry.once("shrinking", lambda: set(map(inquiry.top, pods)))


def _starting(inquiry: Inquiry, pod: Pod) -> Iterator[Cause]:
    ref = Ref.of(pod)
    ready = condition(pod, "Ready")
    sandbox = condition(pod, "PodReadyToStartContainers")
    if sandbox is None or sandbox.status != "True":
        for event in inquiry.warnings(pod, "FailedCreatePodSandBox")[:1]:
            summary = f"{inquiry.subject(pod)} cannot start: its sandbox cannot be created."
            due = created(pod) + CONTROLLER_GRACE
            step = steps.kubectl("Check the node's runtime and network", "describe", ref)
            other = Cause(event.reason, summary, (ref,), [message_of(event)], step, due=due)
            yield containers.needs_root(inquiry, pod, event.message) or other
            return
    if ready is not None and ready.reason == "ReadinessGatesNotReady":
        step = steps.say("Check the controller that should set the gate's condition")
        summary = f"{inquiry.subject(pod)} is not ready because of a readiness gate."
        due = last_transition(ready) + CONTROLLER_GRACE
        yield Cause(ready.reason, summary, (ref,), [ready.message], step, WARNING, due)
        return
    is_late = (
        inquiry.now
        >= max(created(pod), last_transition(ready), last_transition(sandbox)) + START_GRACE
    )
    has_deadline = any(
        item.container.startup_probe and item.status.state.running
        for item in _runs(pod)
        if not item.status.started
    )
    is_stuck = is_late and pod.status.phase != "Running" and not has_deadline
    if (is_stuck or inquiry.is_explaining) and (awaited := _awaited(inquiry, pod)):
        yield awaited._replace(reason="StuckStarting", unless=None) if is_stuck else awaited


def _awaited(inquiry: Inquiry, pod: Pod) -> Cause | None:
    """Return the Waiting cause of a pod without errors; None if all containers are ready or
    finished.
    """
    ref = Ref.of(pod)
    runs = [*_runs(pod)]
    describe = steps.kubectl("Check the pod's events", "describe", ref)
    if not runs:
        node = [f"It is on node {pod.spec.node_name}."]
        summary = f"{inquiry.subject(pod)} has not been started by its node yet."
        return waiting(ref, summary, node, describe)
    for run in runs:
        status = run.status
        container = run.container
        if status.ready or status.state.terminated is not None:
            continue
        if status.state.running is None:
            image = [f"Its image is {container.image}."]
            return waiting(ref, f"{run.title} is being created.", image, describe)
        kind = "readiness"
        probe = container.readiness_probe
        if status.started is False and container.startup_probe:
            kind = "startup"
            probe = container.startup_probe
        summary = f"has not passed its {kind} probe yet" if probe else "has not finished yet"
        evidence = [f"Probe: {probes.describe(probe)}"] if probe else []
        step = steps.kubectl("Follow the container's log", "logs", ref, "-c", container.name, "-f")
        log = LogRequest(ref.namespace, ref.name, container.name, previous=False)
        return waiting(ref, f"{run.title} {summary}.", evidence, step)._replace(log=log)
    return None
