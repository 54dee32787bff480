"""The scale subresource: reads and writes a workload as an autoscaling/v1 Scale."""

from typing import Final

from pybernetes.machinery import labels
from pybernetes.machinery.resource import Json, Resource
from pybernetes.schema.scheme import ResourceType

from .. import columns, trees
from ..custom.kind import CustomResource
from ..custom.scaling import Paths
from ..resource import Strategy
from ..rules import checks
from ..rules.checks import Causes

SCALE = Resource("autoscaling", "v1", "Scale", "scales", namespaced=True)

UNSET_REPLICAS: Final = -(1 << 31)
"""Sentinel for an object whose replicas field is unset."""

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
    paths = _paths(served)
    if paths is not None:
        desired, current, selector = paths.view(obj)
        custom_status = {"replicas": current, **({"selector": selector} if selector else {})}
        return _scale(obj, UNSET_REPLICAS if desired is None else desired, custom_status)
    status: Json = {"replicas": trees.count(obj, "status.replicas")}
    selector = trees.at(obj, "spec.selector")
    if selector is not None:
        parsed = (
            labels.from_map(selector)
            if served.resource.kind == "ReplicationController"
            else labels.from_label_selector(selector)
        )
        status["selector"] = str(parsed)
    return _scale(obj, trees.count(obj, "spec.replicas"), status)


def read(obj: Json, served: ResourceType) -> Json:
    """Return the Scale of an object. Raises Internal if its replicas field is unset."""
    scale_view, paths = view(obj, served), _paths(served)
    if paths is not None and scale_view["spec"]["replicas"] == UNSET_REPLICAS:
        raise paths.missing_replicas_error()
    return scale_view


def _paths(served: ResourceType) -> Paths | None:
    return served.strategy.scale if isinstance(served, CustomResource) else None


def _scale(obj: Json, replicas: int, status: Json) -> Json:
    metadata = trees.members(obj, "metadata")
    return {
        "kind": SCALE.kind,
        "apiVersion": SCALE.api_version,
        "metadata": {key: metadata[key] for key in _COPIED_METADATA if key in metadata},
        "spec": {"replicas": replicas},
        "status": status,
    }


def validate(scale: Json) -> Causes:
    """Validate the Scale of a request."""
    replicas = trees.count(scale, "spec.replicas")
    if replicas != UNSET_REPLICAS:
        yield from checks.at_least("spec.replicas", replicas, 0)


def apply(obj: Json, scale: Json, served: ResourceType) -> Json:
    """Return the object with the replicas of a Scale, to be written as an update.

    The Scale's uid and resourceVersion, if set, become the update's preconditions. Raises
    BadRequest if its replicas are unset.
    """
    scale_metadata = trees.members(scale, "metadata")
    metadata = dict(trees.members(obj, "metadata"))
    for key in ("uid", "resourceVersion"):
        if scale_metadata.get(key):
            metadata[key] = scale_metadata[key]
    replicas = trees.count(scale, "spec.replicas")
    if replicas == UNSET_REPLICAS and (paths := _paths(served)) is not None:
        raise paths.empty_replicas_error()
    return {**with_replicas(obj, replicas, served), "metadata": metadata}


def with_replicas(obj: Json, replicas: int, served: ResourceType) -> Json:
    """Return a copy of the object with its desired replicas set."""
    paths = _paths(served)
    if paths is not None:
        return paths.set(obj, replicas)
    return {**obj, "spec": {**trees.members(obj, "spec"), "replicas": replicas}}
