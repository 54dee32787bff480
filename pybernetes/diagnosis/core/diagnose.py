"""Runs the rules of `pybernetes why` over a snapshot, for a whole cluster or for one object.

A diagnosis has four stages:

1. Each object is examined by the rule for its kind, which yields a `Cause` for each problem.
2. Each cause is located: it gets the path of objects that depend on the examined one, such as
   Ingress -> Service -> Deployment -> ReplicaSet for a pod.
3. Fallback causes, such as "the rollout is late", are dropped if another cause explains them.
4. The causes that have the same root are merged into one `Finding`.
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
    forgiven_events,
    gateways,
    host_paths,
    ingresses,
    jobs,
    managers,
    network_policies,
    node_faults,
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


def _check_network_policy(inquiry: Inquiry, policy: NetworkPolicy) -> Iterator[Cause]:
    yield from network_policies.check_size(inquiry, policy)
    yield from dns.check_policy(inquiry, policy)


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
    NetworkPolicy: _check_network_policy,
    PersistentVolumeClaim: storage.check,
    Node: nodes.check,
}


class _LocatedCause(NamedTuple):
    """A cause with its path and the objects that it affects."""

    cause: Cause
    path: Path = ()
    """The dependency path to the examined object, excluding the object itself."""
    affected: frozenset[Ref] = frozenset()


def everything(snapshot: Snapshot, now: datetime, namespace: str = "") -> list[Finding]:
    """Return one finding for each root cause, worst first.

    With a namespace, a node is reported only if that namespace has pods on it, or it has a fault.
    """
    inquiry = Inquiry(snapshot, now, wants_details=False)
    causes = list(node_faults.check_all(inquiry))
    for obj in _candidates(snapshot, namespace):
        causes += _examine(inquiry, obj)
    for cause in other.check_sync_errors(inquiry):
        if namespace in ("", cause.examined.namespace):
            causes.append(cause)
    causes += webhooks.check(inquiry, namespace)
    if not namespace:
        causes += other.check_cluster(inquiry)
    root_causes = _without_explained_fallbacks([_locate(inquiry, cause) for cause in causes])
    for cause in forgiven_events.check_namespace(inquiry, namespace):
        root_causes.append(_locate(inquiry, cause))
    return _merge_into_findings(
        inquiry, [located for located in root_causes if located.cause.report_after <= now]
    )


def explain(snapshot: Snapshot, ref: Ref, now: datetime) -> list[Finding]:
    """Return one object's faults, or else the reason why it is still waiting.

    Each chain starts at `ref`. The list is empty if the object is healthy or not in the snapshot.
    """
    if (obj := snapshot.find(ref)) is None:
        return []
    inquiry = Inquiry(snapshot, now, wants_details=True)
    if isinstance(obj, Namespace) and obj.metadata.deletion_timestamp is None:
        return everything(snapshot, now, ref.name)
    # This maps each object to examine to the path that leads to it from `obj`.
    path_to = paths.dependencies_of(inquiry, obj)
    if isinstance(obj, Namespace):
        for content in snapshot.terminating():
            if content.metadata.namespace == ref.name:
                path_to[Ref.of(content)] = (ref,)
    causes: list[Cause] = []
    for dependency in path_to:
        causes += _examine(inquiry, snapshot.find(dependency))
    causes += (cause for cause in other.check_sync_errors(inquiry) if cause.examined in path_to)
    # The ordinary rules skip a failed pod that has been replaced. Here the user asks about it.
    if not causes and isinstance(obj, Pod) and obj.status.phase == "Failed":
        causes.append(pods.explain_failure(inquiry, obj))
    elif not causes and isinstance(obj, Job):
        causes += jobs.check_failed(inquiry, obj)
    if not isinstance(obj, Namespace):
        # Terminating old pods of a rollout are expected, and are not reported for their workload.
        causes = [
            cause
            for cause in causes
            if cause.examined == ref or not _is_timely_termination(cause, now)
        ]
    located = []
    for cause in causes:
        path = path_to.get(cause.examined, (ref,))
        located.append(_LocatedCause(cause, path, affected=frozenset(path)))
    root_causes = _without_explained_fallbacks(located)
    root_causes += _forgiven_causes(inquiry, path_to)
    root_causes += map(_LocatedCause, forgiven_events.check_backend(inquiry, obj))
    return _merge_into_findings(inquiry, root_causes)


def explain_other(snapshot: Snapshot, ref: Ref, obj: Json, now: datetime) -> list[Finding]:
    """Like `explain`, for an object of a kind that snapshots do not hold, as JSON.

    Its metadata is enough.
    """
    inquiry = Inquiry(snapshot, now, wants_details=True)
    causes = [*other.check(inquiry, ref, obj)]
    for cause in webhooks.check(inquiry, about=ref):
        causes.append(cause if cause.examined == ref else cause.affecting(ref))
    located = [_LocatedCause(cause) for cause in causes]
    path_to = {
        dependency: (ref, *path) for dependency, path in _dependencies_of_json(inquiry, obj).items()
    }
    for dependency, path in path_to.items():
        for cause in _examine(inquiry, snapshot.find(dependency)):
            if not _is_timely_termination(cause, now):
                located.append(_LocatedCause(cause, path, affected=frozenset(path)))
    root_causes = _without_explained_fallbacks(located)
    root_causes += _forgiven_causes(inquiry, path_to)
    return _merge_into_findings(inquiry, root_causes)


def explain_all(snapshot: Snapshot, objects: Mapping[Ref, Json], now: datetime) -> list[Finding]:
    """Explain objects of any kinds. A cause that several share is shown with its longest chain.

    All node faults are included, because an object also suffers from those of the pods it calls.
    """
    findings: list[Finding] = []
    for ref, obj in objects.items():
        if snapshot.find(ref):
            findings += explain(snapshot, ref, now)
        else:
            findings += explain_other(snapshot, ref, obj, now)
    findings += _other_node_faults(snapshot, now, findings)
    longest_by_cause = {}  # a longer chain comes later, and replaces a shorter one
    for finding in sorted(findings, key=lambda finding: len(finding.chain)):
        longest_by_cause[finding.reason, finding.summary, finding.chain[-1]] = finding
    return sorted(longest_by_cause.values(), key=_rank)


def _other_node_faults(snapshot: Snapshot, now: datetime, findings: list[Finding]) -> list[Finding]:
    """Return the node faults that none of the findings names."""
    inquiry = Inquiry(snapshot, now, wants_details=True)
    named = {finding.summary for finding in findings}
    causes = (cause for cause in node_faults.check_all(inquiry) if cause.summary not in named)
    return _merge_into_findings(inquiry, map(_LocatedCause, causes))


def examined_resources(snapshot: Snapshot, objects: Mapping[Ref, Json], now: datetime) -> set[str]:
    """Return the resources of the objects that `explain_all` examines."""
    inquiry = Inquiry(snapshot, now, wants_details=True)
    refs = {*objects}
    for ref, tree in objects.items():
        obj = snapshot.find(ref)
        refs.update(
            paths.dependencies_of(inquiry, obj) if obj else _dependencies_of_json(inquiry, tree)
        )
    return {ref.resource for ref in refs}


def _locate(inquiry: Inquiry, cause: Cause) -> _LocatedCause:
    """Add the objects that depend on the examined one, unless the cause spares them."""
    if cause.spares_dependents:
        return _LocatedCause(cause)
    path, affected = paths.dependents_of(inquiry, cause.examined)
    return _LocatedCause(cause, path, affected)


def _forgiven_causes(inquiry: Inquiry, path_to: Mapping[Ref, Path]) -> Iterator[_LocatedCause]:
    for ref, path in path_to.items():
        for cause in forgiven_events.check(inquiry, ref):
            yield _LocatedCause(cause, path, affected=frozenset(path))


def _is_timely_termination(cause: Cause, now: datetime) -> bool:
    """Return whether a cause only says that an object is terminating, and is not overdue."""
    return cause.reason == "Terminating" and now < cause.report_after


def _dependencies_of_json(inquiry: Inquiry, obj: Json) -> dict[Ref, Path]:
    """Return the objects that `obj` owns and their dependencies, each with its path."""
    path_to: dict[Ref, Path] = {}
    uid = obj.get("metadata", {}).get("uid", "")
    for owned in inquiry.snapshot.owned_by_uid(uid):
        path_to |= paths.dependencies_of(inquiry, owned)
    return path_to


def _candidates(snapshot: Snapshot, namespace: str) -> Iterator[Any]:
    """Yield each object that may have a fault, once."""

    def is_live_and_in_scope(obj: Any) -> bool:
        return obj.metadata.deletion_timestamp is None and namespace in ("", obj.metadata.namespace)

    suspects = (*snapshot.suspect_pods(), *snapshot.warned_pods())
    for kind in _RULES:
        if namespace and not kind.resource.namespaced:
            continue
        objects = suspects if kind is Pod else snapshot.list(kind, namespace)
        yield from filter(is_live_and_in_scope, objects)
    yield from filter(is_live_and_in_scope, snapshot.gateway_objects())
    for obj in snapshot.terminating():
        meta = obj.metadata
        scope = meta.name if isinstance(obj, Namespace) else meta.namespace
        if namespace in ("", scope):
            yield obj


def _examine(inquiry: Inquiry, obj: Any) -> Iterable[Cause]:
    """Run the rules that apply to one object, and return their causes."""
    if obj.metadata.deletion_timestamp is not None:
        return deletion.check(inquiry, obj)
    namespace = inquiry.snapshot.get(Namespace, "", obj.metadata.namespace)
    if namespace is not None and namespace.metadata.deletion_timestamp is not None:
        return ()  # the object is about to be deleted, as are the objects it refers to
    rule = gateways.check if isinstance(obj, GatewayObject) else _RULES.get(type(obj))
    causes = list(rule(inquiry, obj)) if rule else []
    causes += warning_events.check(inquiry, obj)
    if isinstance(obj, Pod):
        causes += host_paths.check(inquiry, obj)
    # For a whole cluster, the rule for NetworkPolicies reports blocked DNS instead.
    if inquiry.wants_details and isinstance(obj, Pod):
        causes += dns.check_pod(inquiry, obj)
    return causes


def _without_explained_fallbacks(causes: list[_LocatedCause]) -> list[_LocatedCause]:
    """Drop each fallback cause whose object is affected by a better cause.

    Any ordinary cause is better. Among fallbacks, a fault beats a wait, and then the longer path
    wins, since it leads closer to the root.
    """
    fallbacks = [located for located in causes if located.cause.fallback_for]
    if not fallbacks:
        return causes
    fallbacks.sort(key=lambda located: (located.cause.reason == WAITING, -len(located.path)))
    ordinary = [located for located in causes if not located.cause.fallback_for]
    explained: set[Ref] = set()
    retained = []
    for located in ordinary + fallbacks:
        is_ordinary = located.cause.fallback_for is None
        if is_ordinary or located.cause.fallback_for not in explained:
            retained.append(located)
            explained.add(located.cause.examined)
            explained |= located.affected
    return retained


def _merge_into_findings(inquiry: Inquiry, causes: Iterable[_LocatedCause]) -> list[Finding]:
    """Return one finding for each reason, summary and root object, worst first.

    All objects of one workload count as the same root.
    """
    groups: dict[Hashable, list[_LocatedCause]] = {}
    for located in causes:
        cause = located.cause
        root = None
        if not cause.merges_by_summary:
            root_object = inquiry.snapshot.find(cause.root)
            root = cause.root if root_object is None else inquiry.top_owner(root_object)
        groups.setdefault((cause.reason, cause.summary, root), []).append(located)
    return sorted((_finding_for(inquiry, group) for group in groups.values()), key=_rank)


def _finding_for(inquiry: Inquiry, group: list[_LocatedCause]) -> Finding:
    """Return the finding for a group of equal causes. It shows one of them, and counts the rest."""

    def preference(located: _LocatedCause) -> tuple[Any, ...]:
        """Prefer a cause whose grace period is over, then one of a node, then the longest chain."""
        cause = located.cause
        is_in_grace_period = inquiry.now < cause.report_after
        length = len(located.path) + len(cause.chain)
        kind_rank = 0 if cause.examined.kind == "Node" else 1
        return is_in_grace_period, kind_rank, -length, cause.chain

    def is_top_level(ref: Ref) -> bool:
        obj = inquiry.snapshot.find(ref)
        return obj is not None and not inquiry.owners(obj)

    shown = min(group, key=preference)
    cause = shown.cause
    chain = (*shown.path, *cause.chain)
    examined_refs = {located.cause.examined for located in group}
    affected = examined_refs.union(*{located.affected for located in group})
    also_affects = sorted(filter(is_top_level, affected.difference(chain)))
    next_steps, manager_evidence = managers.choose(
        inquiry.snapshot, cause.examined, cause.next_steps
    )
    evidence = [*cause.evidence, *manager_evidence]
    if also_affects:
        evidence.append(f"It also affects {abbreviate(map(str, also_affects))}.")
    return Finding(
        severity=cause.severity if cause.report_after <= inquiry.now else WARNING,
        reason=cause.reason,
        summary=cause.summary,
        chain=chain,
        evidence=tuple(evidence),
        steps=tuple(map(str, next_steps)),
        count=sum(ref.kind == cause.examined.kind for ref in examined_refs),
        wants_log=cause.log,
        also_affects=tuple(also_affects),
        host_fix=next_steps[0].host_fix if next_steps else None,
    )


def _rank(finding: Finding) -> tuple[Any, ...]:
    """Sort node faults and errors first; then nodes, routes and Services; then by their reach."""
    kind_order = ("Node", "Gateway", "Ingress", "HTTPRoute", "GRPCRoute", "Service")
    kind = finding.chain[0].kind
    severity_rank = 0 if finding.severity == ERROR else 1
    is_only_waiting = finding.reason == WAITING
    kind_rank = kind_order.index(kind) if kind in kind_order else len(kind_order)
    affected_count = finding.count + len(finding.also_affects)
    return (
        finding.reason != node_faults.REASON,
        severity_rank,
        is_only_waiting,
        kind_rank,
        -affected_count,
        finding.chain,
        finding.summary,
    )
