"""Finds the controller that manages an object, and chooses the steps that it would not undo."""

import re
from collections.abc import Iterator
from typing import Any, Final, NamedTuple

import msgspec

from pybernetes.api.autoscaling_v2 import HorizontalPodAutoscaler
from pybernetes.api.batch_v1 import Job
from pybernetes.api.meta_v1 import ObjectMeta, OwnerReference
from pybernetes.machinery import names
from pybernetes.machinery.resource import Json

from . import steps
from .findings import Ref
from .gateway_objects import entries
from .snapshot import BY_KIND, BY_RESOURCE, Lookup, Snapshot, metadata_of
from .steps import Field, Step, Steps

CONDITIONS_SHOWN: Final = 5

_TEMPLATE_OWNERS: Final = {
    "pods": ("ReplicaSet", "ReplicationController", "StatefulSet", "DaemonSet", "Job"),
    "replicasets.apps": ("Deployment",),
    "jobs.batch": ("CronJob",),
}
"""The built-in kinds that create each resource from a template."""
_QUEUES: Final = (steps.SUSPEND, steps.GATES)
"""The fields with which a queue holds a workload. No built-in owner sets them again."""
_HOLDS: Final = (*_QUEUES, steps.PAUSED, steps.REPLICAS)
_KUEUE_LABEL: Final = "kueue.x-k8s.io/queue-name"
_CONTROLLER: Final = re.compile(
    r"(?!kube-controller-manager$)(manager|.*(controller|operator|argocd|keda|kopf|kueue).*)",
    re.IGNORECASE,
)
"""The field managers that reconcile. Only the name tells them from tools such as kubectl."""


class Manager(NamedTuple):
    """A controller that manages an object."""

    title: str
    managed: Ref
    ref: Ref | None = None
    """The object that represents the controller, if there is one."""


def choose(snapshot: Snapshot, examined: Ref, proposed: Steps) -> tuple[Steps, list[str]]:
    """Return the steps to show, harmful ones last, and evidence about the managers.

    A step that a manager would undo is replaced by one that leads to the manager.
    """
    chosen = []
    managers = [_first(snapshot, _top(snapshot, examined), ())]
    for step in proposed:
        manager = step.target and _first(snapshot, step.target, step.field)
        chosen.append(_through(manager, step) if manager else step)
        managers.append(manager)
    evidence = (line for each in managers if each for line in _evidence(snapshot, each))
    return tuple(sorted(chosen, key=lambda each: bool(each.harm))), [*dict.fromkeys(evidence)]


def template_owners(snapshot: Snapshot, ref: Ref) -> list[Ref]:
    """Return the workloads whose template an object comes from, top-level first."""
    obj = snapshot.find(ref)
    owner = obj and snapshot.controller_of(obj)
    if not owner or owner.resource.kind not in _TEMPLATE_OWNERS.get(ref.resource, ()):
        return []
    return [*template_owners(snapshot, Ref.of(owner)), Ref.of(owner)]


def _top(snapshot: Snapshot, ref: Ref) -> Ref:
    return next(iter(template_owners(snapshot, ref)), ref)


def _first(snapshot: Snapshot, ref: Ref, field: Field) -> Manager | None:
    return next(_managers(snapshot, ref, field), None)


def _managers(snapshot: Snapshot, ref: Ref, field: Field) -> Iterator[Manager]:
    """Yield the managers of a field, the most telling first; without one, of the whole object."""
    obj = snapshot.find(ref)
    meta = obj.metadata if obj else metadata_of(_tree(snapshot, ref))
    if meta.deletion_timestamp is not None:
        return
    if field in _QUEUES:
        yield from _queues(snapshot, ref, meta)
    if field == steps.REPLICAS:
        yield from _autoscalers(snapshot, ref)
    managed_by = obj.spec.managed_by if isinstance(obj, Job) else None
    if managed_by and not managed_by.startswith("kubernetes.io/"):
        yield Manager(f'Controller "{managed_by}"', ref)
    if field in _QUEUES and (owners := template_owners(snapshot, ref)):
        yield from _managers(snapshot, owners[-1], field)
    else:
        yield from (_owner(ref, each) for each in meta.owner_references if each.controller)
    for each in meta.managed_fields if field else ():
        if _CONTROLLER.fullmatch(each.manager) and _owns(each.fields_v1, field):
            yield Manager(f'Controller "{each.manager}"', ref)


def _queues(snapshot: Snapshot, ref: Ref, meta: ObjectMeta) -> Iterator[Manager]:
    """Yield the custom resources that stand for a workload in a queue, such as a Workload."""
    for each, tree in snapshot.look_up(Lookup(ref, dependents_of=meta.uid)).items():
        if any(x.get("status") == "False" for x in entries(tree.get("status"), "conditions")):
            yield Manager(each.title, ref, each)
    if queue := meta.labels.get(_KUEUE_LABEL):
        local_queue = Ref("localqueues.kueue.x-k8s.io", "LocalQueue", ref.namespace, queue)
        yield Manager(f"Kueue's {local_queue.title}", ref, local_queue)


def _autoscalers(snapshot: Snapshot, ref: Ref) -> Iterator[Manager]:
    """Yield what would scale a workload back to zero. An ordinary HPA is only disabled there."""
    for hpa in snapshot.list(HorizontalPodAutoscaler, ref.namespace):
        target = hpa.spec.scale_target_ref
        if (target.kind, target.name) == (ref.kind, ref.name):
            owners = (each for each in hpa.metadata.owner_references if each.controller)
            yield from (_owner(ref, each) for each in owners)
            if hpa.spec.min_replicas == 0:
                yield Manager(Ref.of(hpa).title, ref, Ref.of(hpa))


def _owner(managed: Ref, owner: OwnerReference) -> Manager:
    if kind := BY_KIND.get((owner.api_version, owner.kind)):
        ref = Ref.to(kind.resource, managed.namespace, owner.name)
    else:  # kubectl also accepts the singular
        resource = f"{owner.kind.lower()}.{owner.api_version.rpartition('/')[0]}".rstrip(".")
        ref = Ref(resource, owner.kind, managed.namespace, owner.name)
    is_invalid = names.dns1123_subdomain(ref.resource)  # kubectl could parse it as an option
    return Manager(ref.title, managed, None if is_invalid else ref)


def _owns(fields: Any, field: Field) -> bool:
    for name in field:
        fields = fields.get(f"f:{name}") if isinstance(fields, dict) else None
    return fields is not None


def _tree(snapshot: Snapshot, ref: Ref) -> Json:
    """Return an object of any kind; empty if it has not been read."""
    if obj := snapshot.find(ref):
        tree: Json = msgspec.json.decode(msgspec.json.encode(obj))
        return tree
    found = {} if ref.resource in BY_RESOURCE else snapshot.look_up(Lookup(ref))
    return next(iter(found.values()), {})


def _through(manager: Manager, step: Step) -> Step:
    advice = (
        f"{manager.title} holds {manager.managed.title}, and would undo a change. Find out why"
        if step.field in _HOLDS
        else f"{step.advice}. Do so in the configuration of {manager.title},"
        f" not in {manager.managed.title}"
    )
    return steps.kubectl(advice, "describe", manager.ref or manager.managed)[0]


def _evidence(snapshot: Snapshot, manager: Manager) -> Iterator[str]:
    yield f"{manager.title} manages {manager.managed.title}."
    tree = _tree(snapshot, manager.ref) if manager.ref else {}
    conditions = entries(tree.get("status"), "conditions")
    conditions.sort(key=lambda each: each.get("status") == "True")
    if shown := ", ".join(map(_condition, conditions[:CONDITIONS_SHOWN])):
        yield f"{manager.title} has the conditions {shown}."


def _condition(condition: Json) -> str:
    details = ": ".join(str(condition[x]) for x in ("reason", "message") if condition.get(x))
    return f"{condition.get('type')}={condition.get('status')}" + f" ({details})" * bool(details)
