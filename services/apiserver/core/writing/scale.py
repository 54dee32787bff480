"""The scale subresource: reads and writes a workload as an autoscaling/v1 Scale.

A Scale is never stored. `view` derives it from its workload, and `apply` writes it back.
`with_managers` and `parent_managers` do the same for the managedFields of the replica count.

Throughout, `obj` is the workload, also called the Scale's *parent*. A custom resource keeps its
replica counts and selector at the `Paths` that its CRD declares.
"""

from dataclasses import replace
from functools import cache
from typing import Final

from pybernetes.machinery import errors, labels
from pybernetes.machinery.resource import Json, Resource
from pybernetes.schema import entries, fieldsets, scheme
from pybernetes.schema.entries import APPLY, Managers, Owned
from pybernetes.schema.fieldsets import LEAF, Fields
from pybernetes.schema.scheme import ResourceType

from .. import columns, meta, trees
from ..custom.kind import CustomResource
from ..custom.scaling import Paths
from ..resource import Strategy
from ..rules import checks

SCALE = Resource("autoscaling", "v1", "Scale", "scales", namespaced=True)

UNSET_REPLICAS: Final = -(1 << 31)
"""Sentinel for an object whose replicas field is unset."""

_SCALE_REPLICAS: Final[Fields] = {"f:spec": {"f:replicas": LEAF}}
"""The field set, in the format of managedFields, that has only a Scale's `spec.replicas`."""
_COPIED_METADATA = ("name", "namespace", "uid", "resourceVersion", "creationTimestamp")


class Scales(Strategy):
    """The table columns of autoscaling/v1 Scale."""

    columns = (
        columns.NAME,
        columns.number("Desired", "spec.replicas"),
        columns.number("Available", "status.replicas"),
        columns.AGE,
    )


def view(obj: Json, served: ResourceType) -> Json:
    """Return the Scale of a workload or custom resource.

    Raises BadRequest if a value at a scale path has the wrong type.
    """
    paths = _custom_paths(served)
    if paths is not None:
        desired, current, selector = paths.view(obj)
        custom_status = {"replicas": current, **({"selector": selector} if selector else {})}
        return _build_scale(obj, UNSET_REPLICAS if desired is None else desired, custom_status)
    status: Json = {"replicas": trees.int_at(obj, "status.replicas")}
    selector = trees.at(obj, "spec.selector")
    if selector is not None:
        parsed = (
            labels.from_map(selector)
            if served.resource.kind == "ReplicationController"
            else labels.from_label_selector(selector)
        )
        status["selector"] = str(parsed)
    return _build_scale(obj, trees.int_at(obj, "spec.replicas"), status)


def read(obj: Json, served: ResourceType) -> Json:
    """Return `view` for a client's read.

    Raises Internal if a custom resource has no replica count.
    """
    scale_view = view(obj, served)
    paths = _custom_paths(served)
    if paths is not None and scale_view["spec"].get("replicas") == UNSET_REPLICAS:
        raise paths.missing_replicas_error()
    return scale_view


def _custom_paths(served: ResourceType) -> Paths | None:
    """Return where a custom resource keeps its scale fields; None for a built-in workload."""
    return served.strategy.scale if isinstance(served, CustomResource) else None


def _build_scale(obj: Json, replicas: int, status: Json) -> Json:
    metadata = trees.dict_at(obj, "metadata")
    return {
        "kind": SCALE.kind,
        "apiVersion": SCALE.api_version,
        "metadata": {key: metadata[key] for key in _COPIED_METADATA if key in metadata},
        "spec": {"replicas": replicas} if replicas else {},
        "status": status,
    }


def written_as(served: ResourceType, subresource: str) -> ResourceType:
    """Return the type of the objects that clients write: Scale, or the resource's own."""
    return _scale_resource_type() if subresource == "scale" else served


@cache
def _scale_resource_type() -> ResourceType:
    type_ = scheme.load().types["autoscaling.v1.Scale"]
    return ResourceType(
        resource=SCALE,
        singular="scale",
        short_names=(),
        categories=(),
        verbs=(),
        subresources={},
        type=type_,
        list_kind="",
    )


def with_managers(obj: Json, served: ResourceType) -> Json:
    """Return a workload's Scale, with a managedFields entry for each manager of the replicas."""
    managers = {
        replace(manager, api_version=SCALE.api_version): Owned(_SCALE_REPLICAS, owned.time)
        for manager, owned in _managers(obj).items()
        if fieldsets.intersection(owned.fields, _replicas_field(served))
    }
    result = view(obj, served)
    if managers:
        result["metadata"]["managedFields"] = entries.write(managers)
    return result


def parent_managers(obj: Json, scale_entries: list[Json], served: ResourceType) -> list[Json]:
    """Return a workload's managedFields after a write to its Scale.

    `scale_entries` are the Scale's new managedFields, which decide who owns the replicas. For
    example, if `helm` has applied a Deployment and `kubectl` then scales it, `spec.replicas` leaves
    the entry of `helm`, and `kubectl` gets a new entry with only that field. As in Kubernetes, a
    new entry has no time.

    Kubernetes: `ToParent`. There is one difference. If an Update entry keeps the replicas,
    Kubernetes splits it into two entries of the same name, and the next write drops one of them.
    Here, the entry stays whole.
    """
    replicas_field = _replicas_field(served)
    version = served.resource.api_version
    # For each manager of the Scale, what it owns of the replicas: that field, or nothing.
    owned_in_scale = {
        replace(key, api_version=version): fieldsets.intersection(owned.fields, _SCALE_REPLICAS)
        for key, owned in entries.read(scale_entries, is_stored=True).items()
    }
    managers = _managers(obj)
    for manager, owned in managers.items():
        other_fields = fieldsets.difference(owned.fields, replicas_field)
        scale_manager = replace(manager, api_version=version)
        is_apply = manager.operation == APPLY
        had_replicas = other_fields != owned.fields
        # A manager that uses server-side apply counts even if its entry in the Scale does not have
        # the replicas.
        owns_scale_replicas = bool(owned_in_scale.get(scale_manager))
        manages_scale = owns_scale_replicas or (is_apply and scale_manager in owned_in_scale)
        if not manages_scale:  # it loses the replicas, if it had them
            managers[manager] = Owned(other_fields, owned.time)
        elif had_replicas and (other_fields or is_apply):
            # Its entry stays as it is, so `added` below must not replace it.
            del owned_in_scale[scale_manager]
    # The remaining managers of the Scale get an entry with only the replicas.
    added = {key: Owned(replicas_field, "") for key, fields in owned_in_scale.items() if fields}
    return entries.write(managers | added)


def _managers(obj: Json) -> Managers:
    return entries.read(trees.at(obj, "metadata.managedFields"), is_stored=True)


def _replicas_field(served: ResourceType) -> Fields:
    """Return the field set that holds only the workload's replica count.

    For the path `.spec.size`, that is `{"f:spec": {"f:size": {}}}`.
    """
    paths = _custom_paths(served)
    path = paths.replicas if paths else ".spec.replicas"
    fields = LEAF  # the innermost `{}`
    for name in reversed(path.split(".")[1:]):
        fields = {fieldsets.member_step(name): fields}
    return fields


def check_patched_uid(metadata: Json, obj: Json, served: ResourceType) -> None:
    """Remove the UID from `metadata`, which belongs to a patched Scale.

    Raises Conflict if that UID differs from a built-in workload's. For a custom resource, the UID
    is not checked.
    """
    uid = metadata.pop("uid", None)
    resource = served.resource
    if _custom_paths(served) is None:
        endpoint = replace(resource, plural=f"{resource.plural}/scale")
        meta.check_preconditions({"uid": uid}, obj, endpoint)


def apply(obj: Json, scale: Json, served: ResourceType) -> Json:
    """Return the object with the replicas of a Scale, to be written as an update.

    The Scale's uid and resourceVersion, if set, become the update's preconditions. Raises
    BadRequest if its replicas are unset, and Invalid for negative ones or bad metadata.
    """
    scale_metadata = trees.dict_at(scale, "metadata")
    metadata = dict(trees.dict_at(obj, "metadata"))
    for key in ("uid", "resourceVersion"):
        if scale_metadata.get(key):
            metadata[key] = scale_metadata[key]
    replicas = trees.int_at(scale, "spec.replicas")
    if replicas == UNSET_REPLICAS and (paths := _custom_paths(served)) is not None:
        raise paths.empty_replicas_error()
    causes = [] if _custom_paths(served) else [*meta.validate_metadata(scale, SCALE, Scales())]
    causes.extend(checks.at_least("spec.replicas", replicas, 0))
    if causes:
        raise errors.invalid(SCALE, trees.name_of(obj), causes)
    return {**_with_replicas(obj, replicas, served), "metadata": metadata}


def _with_replicas(obj: Json, replicas: int, served: ResourceType) -> Json:
    paths = _custom_paths(served)
    if paths is not None:
        return paths.set(obj, replicas)
    return {**obj, "spec": {**trees.dict_at(obj, "spec"), "replicas": replicas}}
