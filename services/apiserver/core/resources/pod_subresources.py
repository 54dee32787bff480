"""Validation of pod updates through the `ephemeralcontainers` and `resize` subresources.

Such a request carries a whole pod. `keep_all_but_*` first resets what the subresource may not
change to the stored value; `keep(target, source, key)` copies one key, or its absence.

`trees.members(obj, "a.b")` returns the dictionary at a path and `trees.items` the list; both are
empty if it is missing. `checks.WHOLE` is the field path of an error about the whole pod.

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

_RESIZABLE = ("cpu", "memory")
_RESIZABLE_LISTS = ("containers", "initContainers")


def keep_all_but_ephemeral(new: Json, old: Json) -> None:
    """Drop, in place, every change outside of the ephemeral containers."""
    requested = trees.members(new, "spec")
    new["spec"] = dict(trees.members(old, "spec"))
    keep(new["spec"], requested, "ephemeralContainers")
    _keep_metadata(new, old)


def keep_all_but_resources(new: Json, old: Json, release: Release) -> None:
    """Drop, in place, every change but a resize.

    Added, removed or reordered containers stay as they are, so that validation rejects them.
    """
    after = trees.members(new, "spec")
    before = trees.members(old, "spec")
    if any(
        len(trees.items(after, key)) != len(trees.items(before, key)) for key in _RESIZABLE_LISTS
    ):
        return
    spec = dict(before)
    for list_name in _RESIZABLE_LISTS:
        requested = trees.items(after, list_name)
        previous = trees.items(before, list_name)
        requested_names = [container.get("name") for container in requested]
        previous_names = [container["name"] for container in previous]
        if requested_names != previous_names:
            spec[list_name] = requested
        elif previous:
            spec[list_name] = [
                _with_resources_of(container, update)
                for container, update in zip(previous, requested, strict=True)
            ]
    if not release.disables("InPlacePodLevelResourcesVerticalScaling"):
        keep(spec, after, "resources")
    new["spec"] = spec
    _keep_metadata(new, old)


def validate_ephemeral_update(new: Json, old: Json) -> Causes:
    """Validate an ephemeral containers update: containers may only be added."""
    if well_known.MIRROR_POD in trees.annotations_of(old):
        yield checks.forbidden(checks.WHOLE, "static pods do not support ephemeral containers")
        return
    by_name = {
        container.get("name"): container
        for container in trees.items(new, "spec.ephemeralContainers")
    }
    for container in trees.items(old, "spec.ephemeralContainers"):
        name = container["name"]
        if by_name.get(name) != container:
            verb = "changed" if name in by_name else "removed"
            text = f'existing ephemeral containers "{name}" may not be {verb}'
            yield checks.forbidden("spec.ephemeralContainers", text)


def validate_resize(new: Json, old: Json, *, new_qos: str, old_qos: str) -> Causes:
    """Validate a resize, given the pod's QoS class after and before it."""
    if well_known.MIRROR_POD in trees.annotations_of(old):
        yield checks.forbidden(checks.WHOLE, "static pods cannot be resized")
        return
    if trees.text(old, "spec.os.name") == "windows":
        yield checks.forbidden(checks.WHOLE, "windows pods cannot be resized")
        return
    if new_qos != old_qos:
        yield checks.invalid(
            "spec", old_qos, "Pod QOS Class may not change as a result of resizing"
        )
    statuses = trees.items(old, "status.containerStatuses")
    running = [status for status in statuses if trees.at(status, "state.running") is not None]
    # A node that can resize reports the resources of its running containers.
    if running and "resources" not in running[0]:
        yield checks.forbidden("spec", "Pod running on node without support for resize")
    yield from _validate_pod_level(trees.members(new, "spec"), trees.members(old, "spec"))
    reorder_errors = list(_validate_order(new, old))
    yield from reorder_errors
    if not reorder_errors:
        for list_name in ("initContainers", "containers"):
            yield from _validate_not_removed(new, old, list_name)
        for list_name in _RESIZABLE_LISTS:
            yield from _validate_only_resized(new, old, list_name)


def _validate_pod_level(new_spec: Json, old_spec: Json) -> Causes:
    """Validate a resize of pod-level resources."""
    after = new_spec.get("resources")
    before = old_spec.get("resources")
    if before is not None and after is None:
        yield checks.forbidden("spec.resources", "pod-level resources cannot be removed")
        return
    for kind in ("requests", "limits"):
        old_amounts = trees.members(old_spec, f"resources.{kind}")
        new_amounts = trees.members(new_spec, f"resources.{kind}")
        if old_amounts.keys() - new_amounts.keys():
            text = f"pod-level resource {kind} cannot be removed"
            yield checks.forbidden(f"spec.resources.{kind}", text)
    if _immutable_part(new_spec)["resources"] != _immutable_part(old_spec)["resources"]:
        text = "only cpu and memory resources are mutable at pod-level"
        yield checks.forbidden("spec", text)


def _validate_order(new: Json, old: Json) -> Causes:
    for list_name in _RESIZABLE_LISTS:
        path = f"spec.{list_name}"
        after = trees.items(new, path)
        before = trees.items(old, path)
        if len(after) != len(before):
            yield checks.forbidden(path, f"{list_name} may not be added or removed on resize")
            continue
        for index, (new_container, old_container) in enumerate(zip(after, before, strict=True)):
            if new_container.get("name") != old_container.get("name"):
                text = f"{list_name} may not be renamed or reordered on resize"
                yield checks.forbidden(f"{path}[{index}].name", text)


def _validate_not_removed(new: Json, old: Json, list_name: str) -> Causes:
    before = trees.items(old, f"spec.{list_name}")
    for index, (path, new_container) in enumerate(trees.indexed(new, f"spec.{list_name}")):
        for kind in ("requests", "limits"):
            previous = trees.members(before[index], f"resources.{kind}")
            if previous.keys() - trees.members(new_container, f"resources.{kind}").keys():
                text = f"resource {kind} cannot be removed"
                yield checks.forbidden(f"{path}.resources.{kind}", text)


def _validate_only_resized(new: Json, old: Json, list_name: str) -> Causes:
    before = trees.items(old, f"spec.{list_name}")
    for (path, new_container), old_container in zip(
        trees.indexed(new, f"spec.{list_name}"), before, strict=True
    ):
        if _immutable_part(new_container) == _immutable_part(old_container):
            continue
        if list_name == "containers":
            yield checks.forbidden("spec", "only cpu and memory resources are mutable")
        else:
            text = "only cpu and memory resources for init or sidecar containers are mutable"
            yield checks.forbidden(path, text)


def _immutable_part(container: Json) -> Json:
    """Return a container or pod spec without its resizable resources."""
    resources = trees.members(container, "resources")
    kinds = {
        kind: trees.without(trees.members(resources, kind), *_RESIZABLE)
        for kind in ("limits", "requests")
    }
    return {**container, "resources": {**resources, **kinds}}


def _with_resources_of(container: Json, update: Json) -> Json:
    changed = dict(container)
    for key in ("resources", "resizePolicy"):
        keep(changed, update, key)
    return changed


def _keep_metadata(new: Json, old: Json) -> None:
    """Reset the labels, annotations, finalizers, owners and deletionTimestamp to the old ones."""
    for key in OBJECT_METADATA:
        keep(trees.ensure(new, "metadata"), trees.members(old, "metadata"), key)
