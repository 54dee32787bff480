"""Validation of pod updates through the `ephemeralcontainers` and `resize` subresources.

Such a request carries a whole pod. `keep_all_but_*` first resets what the subresource may not
change to the stored value.

Source: Kubernetes pkg/apis/core/validation/validation.go (ValidatePodEphemeralContainersUpdate,
ValidatePodResize) and pkg/registry/core/pod/strategy.go (dropNonEphemeralContainerUpdates,
dropNonResizeUpdates).
"""

from pybernetes.machinery import well_known
from pybernetes.machinery.releases import Release
from pybernetes.machinery.resource import Json

from .. import trees
from ..resource import OBJECT_METADATA, keep
from ..rules import checks
from ..rules.checks import Causes

_RESIZABLE_RESOURCES = ("cpu", "memory")
_RESIZABLE_CONTAINER_LISTS = ("containers", "initContainers")


def keep_all_but_ephemeral(new: Json, old: Json) -> None:
    """Drop, in place, every change outside of the ephemeral containers."""
    requested_spec = trees.dict_at(new, "spec")
    new["spec"] = dict(trees.dict_at(old, "spec"))
    keep(new["spec"], requested_spec, "ephemeralContainers")
    _keep_metadata(new, old)


def keep_all_but_resources(new: Json, old: Json, release: Release) -> None:
    """Drop, in place, every change but a resize.

    Added, removed or reordered containers stay as they are, so that validation rejects them.
    """
    requested_spec = trees.dict_at(new, "spec")
    old_spec = trees.dict_at(old, "spec")
    changes_container_count = any(
        len(trees.list_at(requested_spec, list_name)) != len(trees.list_at(old_spec, list_name))
        for list_name in _RESIZABLE_CONTAINER_LISTS
    )
    if changes_container_count:
        return
    spec = dict(old_spec)
    for list_name in _RESIZABLE_CONTAINER_LISTS:
        requested_containers = trees.list_at(requested_spec, list_name)
        old_containers = trees.list_at(old_spec, list_name)
        requested_names = [container.get("name") for container in requested_containers]
        old_names = [container["name"] for container in old_containers]
        if requested_names != old_names:
            spec[list_name] = requested_containers
        elif old_containers:
            spec[list_name] = [
                _with_resources_of(container, requested_container)
                for container, requested_container in zip(
                    old_containers, requested_containers, strict=True
                )
            ]
    if not release.disables("InPlacePodLevelResourcesVerticalScaling"):
        keep(spec, requested_spec, "resources")
    new["spec"] = spec
    _keep_metadata(new, old)


def validate_ephemeral_update(new: Json, old: Json) -> Causes:
    """Validate an ephemeral containers update: containers may only be added."""
    if well_known.MIRROR_POD in trees.annotations_of(old):
        yield checks.forbidden(checks.WHOLE, "static pods do not support ephemeral containers")
        return
    new_by_name = {
        container.get("name"): container
        for container in trees.list_at(new, "spec.ephemeralContainers")
    }
    for container in trees.list_at(old, "spec.ephemeralContainers"):
        name = container["name"]
        if new_by_name.get(name) != container:
            verb = "changed" if name in new_by_name else "removed"
            detail = f'existing ephemeral containers "{name}" may not be {verb}'
            yield checks.forbidden("spec.ephemeralContainers", detail)


def validate_resize(new: Json, old: Json, *, new_qos: str, old_qos: str) -> Causes:
    """Validate a resize, given the pod's QoS class after and before it."""
    if well_known.MIRROR_POD in trees.annotations_of(old):
        yield checks.forbidden(checks.WHOLE, "static pods cannot be resized")
        return
    if trees.text_at(old, "spec.os.name") == "windows":
        yield checks.forbidden(checks.WHOLE, "windows pods cannot be resized")
        return
    if new_qos != old_qos:
        yield checks.invalid(
            "spec", old_qos, "Pod QOS Class may not change as a result of resizing"
        )
    statuses = trees.list_at(old, "status.containerStatuses")
    running_statuses = [
        status for status in statuses if trees.at(status, "state.running") is not None
    ]
    # A node that can resize reports the resources of its running containers.
    if running_statuses and "resources" not in running_statuses[0]:
        yield checks.forbidden("spec", "Pod running on node without support for resize")
    yield from _validate_pod_level(trees.dict_at(new, "spec"), trees.dict_at(old, "spec"))
    reorder_errors = list(_require_same_containers(new, old))
    yield from reorder_errors
    if not reorder_errors:
        for list_name in ("initContainers", "containers"):
            yield from _forbid_removing_resources(new, old, list_name)
        for list_name in _RESIZABLE_CONTAINER_LISTS:
            yield from _forbid_other_changes(new, old, list_name)


def _validate_pod_level(new_spec: Json, old_spec: Json) -> Causes:
    """Validate a resize of pod-level resources."""
    new_resources = new_spec.get("resources")
    old_resources = old_spec.get("resources")
    if old_resources is not None and new_resources is None:
        yield checks.forbidden("spec.resources", "pod-level resources cannot be removed")
        return
    for kind in ("requests", "limits"):
        old_amounts = trees.dict_at(old_spec, f"resources.{kind}")
        new_amounts = trees.dict_at(new_spec, f"resources.{kind}")
        if old_amounts.keys() - new_amounts.keys():
            detail = f"pod-level resource {kind} cannot be removed"
            yield checks.forbidden(f"spec.resources.{kind}", detail)
    if (
        _without_resizable_resources(new_spec)["resources"]
        != _without_resizable_resources(old_spec)["resources"]
    ):
        detail = "only cpu and memory resources are mutable at pod-level"
        yield checks.forbidden("spec", detail)


def _require_same_containers(new: Json, old: Json) -> Causes:
    for list_name in _RESIZABLE_CONTAINER_LISTS:
        path = f"spec.{list_name}"
        new_containers = trees.list_at(new, path)
        old_containers = trees.list_at(old, path)
        if len(new_containers) != len(old_containers):
            yield checks.forbidden(path, f"{list_name} may not be added or removed on resize")
            continue
        for index, (new_container, old_container) in enumerate(
            zip(new_containers, old_containers, strict=True)
        ):
            if new_container.get("name") != old_container.get("name"):
                detail = f"{list_name} may not be renamed or reordered on resize"
                yield checks.forbidden(f"{path}[{index}].name", detail)


def _forbid_removing_resources(new: Json, old: Json, list_name: str) -> Causes:
    old_containers = trees.list_at(old, f"spec.{list_name}")
    for index, (path, new_container) in enumerate(trees.indexed(new, f"spec.{list_name}")):
        for kind in ("requests", "limits"):
            old_amounts = trees.dict_at(old_containers[index], f"resources.{kind}")
            if old_amounts.keys() - trees.dict_at(new_container, f"resources.{kind}").keys():
                detail = f"resource {kind} cannot be removed"
                yield checks.forbidden(f"{path}.resources.{kind}", detail)


def _forbid_other_changes(new: Json, old: Json, list_name: str) -> Causes:
    old_containers = trees.list_at(old, f"spec.{list_name}")
    for (path, new_container), old_container in zip(
        trees.indexed(new, f"spec.{list_name}"), old_containers, strict=True
    ):
        new_immutable_part = _without_resizable_resources(new_container)
        old_immutable_part = _without_resizable_resources(old_container)
        if new_immutable_part == old_immutable_part:
            continue
        if list_name == "containers":
            yield checks.forbidden("spec", "only cpu and memory resources are mutable")
        else:
            detail = "only cpu and memory resources for init or sidecar containers are mutable"
            yield checks.forbidden(path, detail)


def _without_resizable_resources(container_or_spec: Json) -> Json:
    resources = trees.dict_at(container_or_spec, "resources")
    other_amounts = {
        kind: trees.without(trees.dict_at(resources, kind), *_RESIZABLE_RESOURCES)
        for kind in ("limits", "requests")
    }
    return {**container_or_spec, "resources": {**resources, **other_amounts}}


def _with_resources_of(container: Json, requested_container: Json) -> Json:
    resized = dict(container)
    for key in ("resources", "resizePolicy"):
        keep(resized, requested_container, key)
    return resized


def _keep_metadata(new: Json, old: Json) -> None:
    """Reset the labels, annotations, finalizers, owners and deletionTimestamp to the old ones."""
    for key in OBJECT_METADATA:
        keep(trees.ensure(new, "metadata"), trees.dict_at(old, "metadata"), key)
