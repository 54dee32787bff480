"""Diagnoses a cluster, or one object.

Each rule examines one object and yields causes. Here the causes that have the same root become one
finding, and symptoms of a known cause are dropped.
"""

from collections.abc import Callable, Hashable, Iterable, Iterator, Mapping
from datetime import datetime
from typing import Any, Final, NamedTuple

from pybernetes.api.apps_v1 import DaemonSet, Deployment, ReplicaSet, StatefulSet
from pybernetes.api.autoscaling_v2 import HorizontalPodAutoscaler
from pybernetes.api.batch_v1 import CronJob, Job
from pybernetes.api.core_v1 import (
    Namespace,
    Node,
    PersistentVolumeClaim,
    Pod,
    ReplicationController,
    Service,
)
from pybernetes.api.networking_v1 import Ingress, NetworkPolicy
from pybernetes.machinery.resource import Json

from . import (
    autoscalers,
    deletion,
    dns,
    gateways,
    ingresses,
    jobs,
    managers,
    network_policies,
    nodes,
    other,
    paths,
    pods,
    services,
    storage,
    warning_events,
    webhooks,
    workloads,
)
from .findings import ERROR, WARNING, Finding, Ref
from .gateway_objects import GatewayObject
from .inquiry import WAITING, Cause, Inquiry, abbreviate
from .paths import Path
from .snapshot import Snapshot

_RULES: Final[Mapping[type[Any], Callable[[Inquiry, Any], Iterable[Cause]]]] = {
    Pod: pods.check,
    Deployment: workloads.check_deployment,
    ReplicaSet: workloads.check_replica_set,
    ReplicationController: workloads.check_replica_set,
    StatefulSet: workloads.check_stateful_set,
    DaemonSet: workloads.check_daemon_set,
    Job: jobs.check_job,
    CronJob: jobs.check_cron_job,
    HorizontalPodAutoscaler: autoscalers.check,
    Service: services.check,
    Ingress: ingresses.check,
    NetworkPolicy: lambda *args: (*network_policies.too_large(*args), *dns.of_policy(*args)),
    PersistentVolumeClaim: storage.check,
    Node: nodes.check,
}


class _LocatedCause(NamedTuple):
    """A cause with its path and the objects that it affects."""

    cause: Cause
    path: Path
    """The dependency path to the inspected object, excluding the object itself."""
    affected: frozenset[Ref]


def everything(snapshot: Snapshot, now: datetime, namespace: str = "") -> list[Finding]:
    """Return one finding for each root cause, worst first.

    With a namespace, a node is reported only if that namespace has pods on it.
    """
    inquiry = Inquiry(snapshot, now, is_explaining=False)
    causes = [item for obj in _candidates(snapshot, namespace) for item in _examine(inquiry, obj)]
    causes += (
        item for item in other.sync_errors(inquiry) if namespace in ("", item.chain[0].namespace)
    )
    causes += webhooks.check(inquiry, namespace)
    causes += () if namespace else other.of_cluster(inquiry)
    located = [
        _LocatedCause(each, (), frozenset())
        if each.is_contained
        else _LocatedCause(each, *paths.above(inquiry, each.chain[0]))
        for each in causes
    ]
    return _fold(inquiry, [each for each in _without_symptoms(located) if each.cause.due <= now])


def explain(snapshot: Snapshot, ref: Ref, now: datetime) -> list[Finding]:
    """Return one object's faults, or else the reason why it is still waiting.

    Each chain starts at `ref`. The list is empty if the object is healthy or not in the snapshot.
    """
    if (obj := snapshot.find(ref)) is None:
        return []
    inquiry = Inquiry(snapshot, now, is_explaining=True)
    if isinstance(obj, Namespace) and obj.metadata.deletion_timestamp is None:
        return everything(snapshot, now, ref.name)
    below = paths.below(inquiry, obj)
    if isinstance(obj, Namespace):
        content = (each for each in snapshot.terminating() if each.metadata.namespace == ref.name)
        below |= {Ref.of(each): (ref,) for each in content}
    causes = [item for each in below for item in _examine(inquiry, snapshot.find(each))]
    causes += (each for each in other.sync_errors(inquiry) if each.chain[0] in below)
    # `everything` omits failed pods once they have been replaced.
    if not causes and isinstance(obj, Pod) and obj.status.phase == "Failed":
        causes.append(pods.failure(inquiry, obj))
    elif not causes and isinstance(obj, Job):
        causes += jobs.failed(inquiry, obj)
    if not isinstance(obj, Namespace):
        # Terminating old pods of a rollout are expected, and are not reported for their workload.
        causes = [
            each
            for each in causes
            if each.reason != "Terminating" or each.due <= now or each.chain[0] == ref
        ]
    causes_with_paths = ((each, below.get(each.chain[0], (ref,))) for each in causes)
    located = [_LocatedCause(cause, path, frozenset(path)) for cause, path in causes_with_paths]
    return _fold(inquiry, _without_symptoms(located))


def explain_other(snapshot: Snapshot, ref: Ref, obj: Json, now: datetime) -> list[Finding]:
    """Like `explain`, for an object of a kind outside `KINDS`; its metadata is enough."""
    inquiry = Inquiry(snapshot, now, is_explaining=True)
    causes = [*other.check(inquiry, ref, obj)]
    causes += (
        x if x.chain[0] == ref else x.through(ref) for x in webhooks.check(inquiry, about=ref)
    )
    located = [_LocatedCause(item, (), frozenset()) for item in causes]
    for each, path in _below_other(inquiry, obj).items():
        for cause in _examine(inquiry, snapshot.find(each)):
            if cause.reason != "Terminating" or cause.due <= now:
                located.append(_LocatedCause(cause, (ref, *path), frozenset((ref, *path))))
    return _fold(inquiry, _without_symptoms(located))


def explain_all(snapshot: Snapshot, objects: Mapping[Ref, Json], now: datetime) -> list[Finding]:
    """Explain objects of any kinds. A cause that several share is shown with its longest chain."""
    findings = [
        finding
        for ref, obj in objects.items()
        for finding in (
            explain(snapshot, ref, now)
            if snapshot.find(ref)
            else explain_other(snapshot, ref, obj, now)
        )
    ]
    findings.sort(key=lambda each: len(each.chain))
    return sorted({(x.reason, x.summary, x.chain[-1]): x for x in findings}.values(), key=_rank)


def examined(snapshot: Snapshot, objects: Mapping[Ref, Json], now: datetime) -> set[str]:
    """Return the resources of the objects that `explain_all` examines."""
    inquiry = Inquiry(snapshot, now, is_explaining=True)
    refs = {*objects}
    for ref, tree in objects.items():
        obj = snapshot.find(ref)
        refs.update(paths.below(inquiry, obj) if obj else _below_other(inquiry, tree))
    return {each.resource for each in refs}


def _below_other(inquiry: Inquiry, obj: Json) -> dict[Ref, Path]:
    below: dict[Ref, Path] = {}
    for dependent in inquiry.snapshot.dependents_of(obj.get("metadata", {}).get("uid", "")):
        below |= paths.below(inquiry, dependent)
    return below


def _candidates(snapshot: Snapshot, namespace: str) -> Iterator[Any]:
    """Yield each object that may have a fault, once."""
    suspects = (*snapshot.suspect_pods(), *snapshot.warned_pods())
    for kind in _RULES:
        if namespace and not kind.resource.namespaced:
            continue
        for obj in suspects if kind is Pod else snapshot.list(kind, namespace):
            if obj.metadata.deletion_timestamp is None and namespace in (
                "",
                obj.metadata.namespace,
            ):
                yield obj
    for obj in snapshot.gateway_objects():
        if obj.metadata.deletion_timestamp is None and namespace in ("", obj.metadata.namespace):
            yield obj
    for obj in snapshot.terminating():
        meta = obj.metadata
        if namespace in ("", meta.name if isinstance(obj, Namespace) else meta.namespace):
            yield obj


def _examine(inquiry: Inquiry, obj: Any) -> Iterable[Cause]:
    if obj.metadata.deletion_timestamp is not None:
        return deletion.check(inquiry, obj)
    namespace = inquiry.snapshot.get(Namespace, "", obj.metadata.namespace)
    if namespace is not None and namespace.metadata.deletion_timestamp is not None:
        return ()  # the object is about to be deleted, as are the objects it refers to
    rule = gateways.check if isinstance(obj, GatewayObject) else _RULES.get(type(obj))
    causes = [*(rule(inquiry, obj) if rule else ()), *warning_events.check(inquiry, obj)]
    if inquiry.is_explaining and isinstance(obj, Pod):  # `everything` starts from the policy
        causes += dns.of_pod(inquiry, obj)
    return causes


def _without_symptoms(located: list[_LocatedCause]) -> list[_LocatedCause]:
    """Drop each cause that has `unless`, if a better one affects that object.

    A cause without `unless` is better, then one that is a fault, then one about a lower object.
    """
    if not any(each.cause.unless for each in located):
        return located
    explained: set[Ref] = set()
    retained = []
    symptoms = [each for each in located if each.cause.unless]
    symptoms.sort(key=lambda each: (each.cause.reason == WAITING, -len(each.path)))
    for each in (*(each for each in located if not each.cause.unless), *symptoms):
        if each.cause.unless not in explained:
            retained.append(each)
            explained.add(each.cause.chain[0])
            explained |= each.affected
    return retained


def _fold(inquiry: Inquiry, located: Iterable[_LocatedCause]) -> list[Finding]:
    groups: dict[Hashable, list[_LocatedCause]] = {}
    for each in located:
        cause = each.cause
        root: Ref | None = None if cause.is_shared else cause.chain[-1]
        if root is not None and (obj := inquiry.snapshot.find(root)) is not None:
            root = inquiry.top(obj)
        groups.setdefault((cause.reason, cause.summary, root), []).append(each)
    return sorted((_finding(inquiry, each) for each in groups.values()), key=_rank)


def _finding(inquiry: Inquiry, group: list[_LocatedCause]) -> Finding:
    def preference(each: _LocatedCause) -> tuple[Any, ...]:
        chain = each.cause.chain
        is_due = each.cause.due <= inquiry.now
        length = len(each.path) + len(chain)
        return not is_due, chain[0].kind != "Node", -length, chain

    cause, path, _ = min(group, key=preference)
    chain = (*path, *cause.chain)
    examined = {each.cause.chain[0] for each in group}
    affected = examined.union(*{each.affected for each in group})
    others = sorted(
        each
        for each in affected.difference(chain)
        if (obj := inquiry.snapshot.find(each)) is not None and not inquiry.owners(obj)
    )
    also_affects = [f"It also affects {abbreviate(map(str, others))}."] if others else []
    steps, managed = managers.choose(inquiry.snapshot, cause.chain[0], cause.next)
    return Finding(
        severity=cause.severity if cause.due <= inquiry.now else WARNING,
        reason=cause.reason,
        summary=cause.summary,
        chain=chain,
        evidence=(*cause.evidence, *managed, *also_affects),
        steps=tuple(map(str, steps)),
        count=sum(each.kind == cause.chain[0].kind for each in examined),
        wants_log=cause.log,
        also_affects=tuple(others),
    )


def _rank(finding: Finding) -> tuple[Any, ...]:
    """Sort errors first; then nodes, routes and Services; then by number of affected objects."""
    kind_order = ("Node", "Gateway", "Ingress", "HTTPRoute", "GRPCRoute", "Service")
    kind = finding.chain[0].kind
    return (
        finding.severity != ERROR,
        finding.reason == WAITING,
        kind_order.index(kind) if kind in kind_order else len(kind_order),
        -finding.count - len(finding.also_affects),
        finding.chain,
        finding.summary,
    )
