"""Keeps `pybernetes why` from advising a change that a controller would undo.

A manager is whatever keeps an object, or one of its fields, at a desired value: an owner, an
operator, an autoscaler, or a job queue such as Kueue. If a step would change something that has a
manager, `choose` replaces it by a step that points the user to that manager.
"""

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
from .findings import Ref, singular_name
from .gateway_objects import objects_in
from .snapshot import BY_KIND, BY_RESOURCE, Lookup, Snapshot, metadata_of
from .steps import Field, Step, Steps

CONDITIONS_SHOWN: Final = 5

_TEMPLATE_OWNERS: Final = {
    "pods": ("ReplicaSet", "ReplicationController", "StatefulSet", "DaemonSet", "Job"),
    "replicasets.apps": ("Deployment",),
    "jobs.batch": ("CronJob",),
}
"""The built-in kinds that create each resource from a template."""
_WHOLE_OBJECT: Final[Field] = ()
_QUEUE_FIELDS: Final = (steps.SUSPEND, steps.GATES)
"""The fields with which a queue holds a workload. No built-in owner sets them again."""
_HOLD_FIELDS: Final = (*_QUEUE_FIELDS, steps.PAUSED, steps.REPLICAS)
"""The fields with which a manager keeps a workload from running on purpose."""
_KUEUE_LABEL: Final = "kueue.x-k8s.io/queue-name"
_CONTROLLER_NAME: Final = re.compile(
    r"(?!kube-controller-manager$)(manager|.*(controller|operator|argocd|keda|kopf|kueue).*)",
    re.IGNORECASE,
)
"""Matches the names in `managedFields` that belong to controllers and operators.

These are "manager" and any name that contains one of the listed words, except for
kube-controller-manager. Only the name tells them from tools such as kubectl, which write once.
"""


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
    top_level = _top_level_workload(snapshot, examined)
    managers = [_find_manager(snapshot, top_level, field=_WHOLE_OBJECT)]
    for proposal in proposed:
        manager = (
            _find_manager(snapshot, proposal.target, proposal.field) if proposal.target else None
        )
        chosen.append(_redirect_to_manager(manager, proposal) if manager else proposal)
        managers.append(manager)
    chosen.sort(key=lambda step: bool(step.harm))
    evidence = (
        line for manager in managers if manager for line in _describe_manager(snapshot, manager)
    )
    return tuple(chosen), list(dict.fromkeys(evidence))


def template_owners(snapshot: Snapshot, ref: Ref) -> list[Ref]:
    """Return the workloads whose template an object comes from, top-level first."""
    obj = snapshot.find(ref)
    owner = obj and snapshot.controller_of(obj)
    if not owner or owner.resource.kind not in _TEMPLATE_OWNERS.get(ref.resource, ()):
        return []
    return [*template_owners(snapshot, Ref.of(owner)), Ref.of(owner)]


def _top_level_workload(snapshot: Snapshot, ref: Ref) -> Ref:
    owners = template_owners(snapshot, ref)
    return owners[0] if owners else ref


def _find_manager(snapshot: Snapshot, ref: Ref, field: Field) -> Manager | None:
    return next(_managers_of_field(snapshot, ref, field), None)


def _managers_of_field(snapshot: Snapshot, ref: Ref, field: Field) -> Iterator[Manager]:
    """Yield the managers of an object's field, the most specific first."""
    obj = snapshot.find(ref)
    meta = obj.metadata if obj else metadata_of(_object_as_json(snapshot, ref))
    if meta.deletion_timestamp is not None:
        return
    if field in _QUEUE_FIELDS:
        yield from _queue_managers(snapshot, ref, meta)
    if field == steps.REPLICAS:
        yield from _scaling_managers(snapshot, ref)
    managed_by = obj.spec.managed_by if isinstance(obj, Job) else None
    if managed_by and not managed_by.startswith("kubernetes.io/"):
        yield Manager(f'Controller "{managed_by}"', managed=ref)
    owners = template_owners(snapshot, ref)
    if field in _QUEUE_FIELDS and owners:
        # Ask the direct owner instead, because a queue may hold that, such as a pod's Job.
        yield from _managers_of_field(snapshot, owners[-1], field)
    else:
        yield from (
            _manager_from_owner(ref, owner) for owner in meta.owner_references if owner.controller
        )
    if field != _WHOLE_OBJECT:
        for entry in meta.managed_fields:
            if _CONTROLLER_NAME.fullmatch(entry.manager) and _owns_field(entry.fields_v1, field):
                yield Manager(f'Controller "{entry.manager}"', managed=ref)


def _queue_managers(snapshot: Snapshot, ref: Ref, meta: ObjectMeta) -> Iterator[Manager]:
    """Yield the queues that may hold a workload back.

    There are two signs of a queue: the workload has Kueue's label, or it owns a custom resource
    with a False condition, such as Kueue's Workload.
    """
    for dependent, tree in snapshot.look_up(Lookup(ref, owner_uid=meta.uid)).items():
        conditions = objects_in(tree.get("status"), "conditions")
        if any(condition.get("status") == "False" for condition in conditions):
            yield Manager(dependent.title, managed=ref, ref=dependent)
    if queue := meta.labels.get(_KUEUE_LABEL):
        local_queue = Ref("localqueues.kueue.x-k8s.io", "LocalQueue", ref.namespace, queue)
        yield Manager(f"Kueue's {local_queue.title}", managed=ref, ref=local_queue)


def _scaling_managers(snapshot: Snapshot, ref: Ref) -> Iterator[Manager]:
    """Yield the autoscalers that would scale a workload back to zero.

    These are the owners of its HPAs, and HPAs with minReplicas 0. Any other HPA is merely disabled
    while its target has no replicas.
    """
    for hpa in snapshot.list(HorizontalPodAutoscaler, ref.namespace):
        target = hpa.spec.scale_target_ref
        if (target.kind, target.name) == (ref.kind, ref.name):
            owners = (owner for owner in hpa.metadata.owner_references if owner.controller)
            yield from (_manager_from_owner(ref, owner) for owner in owners)
            if hpa.spec.min_replicas == 0:
                yield Manager(Ref.of(hpa).title, managed=ref, ref=Ref.of(hpa))


def _manager_from_owner(managed: Ref, owner: OwnerReference) -> Manager:
    """Return the manager that an owner reference names."""
    if kind := BY_KIND.get((owner.api_version, owner.kind)):
        ref = Ref.to(kind.resource, managed.namespace, owner.name)
    else:  # an owner reference does not have the plural
        group, _, _ = owner.api_version.rpartition("/")
        ref = Ref(singular_name(owner.kind, group), owner.kind, managed.namespace, owner.name)
    # An invalid name must not get into a command, where kubectl could parse it as an option.
    name_errors = names.dns1123_subdomain_errors(ref.resource)
    return Manager(ref.title, managed=managed, ref=None if name_errors else ref)


def _owns_field(fields: Any, field: Field) -> bool:
    """Return whether the `fieldsV1` of a `managedFields` entry contain a field."""
    for name in field:
        fields = fields.get(f"f:{name}") if isinstance(fields, dict) else None
    return fields is not None


def _object_as_json(snapshot: Snapshot, ref: Ref) -> Json:
    """Return an object of any kind as JSON; empty if it has not been read."""
    if obj := snapshot.find(ref):
        tree: Json = msgspec.json.decode(msgspec.json.encode(obj))
        return tree
    objects = {} if ref.resource in BY_RESOURCE else snapshot.look_up(Lookup(ref))
    return next(iter(objects.values()), {})


def _redirect_to_manager(manager: Manager, step: Step) -> Step:
    """Return a step that points the user to the manager that would undo `step`."""
    managed = manager.managed.title
    if step.field in _HOLD_FIELDS:
        advice = f"{manager.title} holds {managed}, and would undo a change. Find out why"
    else:
        advice = f"{step.advice}. Do so in the configuration of {manager.title}, not in {managed}"
    (describe_step,) = steps.kubectl(advice, "describe", manager.ref or manager.managed)
    return describe_step


def _describe_manager(snapshot: Snapshot, manager: Manager) -> Iterator[str]:
    """Yield sentences that name a manager and its conditions, with the True ones last."""
    yield f"{manager.title} manages {manager.managed.title}."
    tree = _object_as_json(snapshot, manager.ref) if manager.ref else {}
    conditions = objects_in(tree.get("status"), "conditions")
    conditions.sort(key=lambda condition: condition.get("status") == "True")
    if shown := ", ".join(map(_format_condition, conditions[:CONDITIONS_SHOWN])):
        yield f"{manager.title} has the conditions {shown}."


def _format_condition(condition: Json) -> str:
    details = ": ".join(str(condition[key]) for key in ("reason", "message") if condition.get(key))
    text = f"{condition.get('type')}={condition.get('status')}"
    return f"{text} ({details})" if details else text
