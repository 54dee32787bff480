"""Validation of pod updates through the `ephemeralcontainers` and `resize` subresources.

Source: Kubernetes pkg/apis/core/validation/validation.go (ValidatePodEphemeralContainersUpdate,
ValidatePodResize) and pkg/registry/core/pod/strategy.go (dropNonEphemeralContainerUpdates,
dropNonResizeUpdates).
"""

from pybernetes.machinery.resource import Json

from .. import trees
from ..resource import keep
from ..rules import checks
from ..rules.checks import Causes
from .pod_annotations import MIRROR

_RESIZABLE = ("cpu", "memory")
_LISTS = ("containers", "initContainers")
_METADATA = ("labels", "annotations", "finalizers", "ownerReferences")


def keep_all_but_ephemeral(new: Json, old: Json) -> None:
    """Drop, in place, every change outside of the ephemeral containers."""
    wished = trees.members(new, "spec")
    new["spec"] = dict(trees.members(old, "spec"))
    keep(new["spec"], wished, "ephemeralContainers")
    _keep_metadata(new, old)


def keep_all_but_resources(new: Json, old: Json) -> None:
    """Drop, in place, every change but a resize. Reordered containers are kept, to be rejected."""
    after, before = trees.members(new, "spec"), trees.members(old, "spec")
    if any(len(trees.items(after, key)) != len(trees.items(before, key)) for key in _LISTS):
        return
    spec = dict(before)
    for listed in _LISTS:
        wished, had = trees.items(after, listed), trees.items(before, listed)
        if [each.get("name") for each in wished] != [each["name"] for each in had]:
            spec[listed] = wished
        elif had:
            spec[listed] = [
                _resized(container, wish) for container, wish in zip(had, wished, strict=True)
            ]
    keep(spec, after, "resources")
    new["spec"] = spec
    _keep_metadata(new, old)


def validate_ephemeral_update(new: Json, old: Json) -> Causes:
    """Validate an ephemeral containers update: containers may only be added."""
    if MIRROR in trees.annotations_of(old):
        yield checks.forbidden(checks.WHOLE, "static pods do not support ephemeral containers")
        return
    found = {each.get("name"): each for each in trees.items(new, "spec.ephemeralContainers")}
    for each in trees.items(old, "spec.ephemeralContainers"):
        name = each["name"]
        if found.get(name) != each:
            verb = "changed" if name in found else "removed"
            text = f'existing ephemeral containers "{name}" may not be {verb}'
            yield checks.forbidden("spec.ephemeralContainers", text)


def validate_resize(new: Json, old: Json, qos: tuple[str, str]) -> Causes:
    """Validate a resize; `qos` is the new and the old QoS class."""
    if MIRROR in trees.annotations_of(old):
        yield checks.forbidden(checks.WHOLE, "static pods cannot be resized")
        return
    if trees.text(old, "spec.os.name") == "windows":
        yield checks.forbidden(checks.WHOLE, "windows pods cannot be resized")
        return
    if qos[0] != qos[1]:
        yield checks.invalid("spec", qos[1], "Pod QOS Class may not change as a result of resizing")
    if trees.text(old, "status.phase") in ("Succeeded", "Failed"):
        yield checks.forbidden(checks.WHOLE, "Pod is in terminal state, resize is not supported")
    yield from _of_pod(trees.members(new, "spec"), trees.members(old, "spec"))
    moved = list(_moved(new, old))
    yield from moved
    if not moved:
        for listed in ("initContainers", "containers"):
            yield from _removed(new, old, listed)
        for listed in _LISTS:
            yield from _changed(new, old, listed)


def _of_pod(new: Json, old: Json) -> Causes:
    """Validate a resize of pod-level resources."""
    after, before = new.get("resources"), old.get("resources")
    if before is not None and after is None:
        yield checks.forbidden("spec.resources", "pod-level resources cannot be removed")
        return
    for kind in ("requests", "limits"):
        if trees.members(old, f"resources.{kind}").keys() - trees.members(new, f"resources.{kind}"):
            text = f"pod-level resource {kind} cannot be removed"
            yield checks.forbidden(f"spec.resources.{kind}", text)
    if _fixed(new)["resources"] != _fixed(old)["resources"]:
        text = "only cpu and memory resources are mutable at pod-level"
        yield checks.forbidden("spec", text)


def _moved(new: Json, old: Json) -> Causes:
    for listed in _LISTS:
        path = f"spec.{listed}"
        after, before = trees.items(new, path), trees.items(old, path)
        if len(after) != len(before):
            yield checks.forbidden(path, f"{listed} may not be added or removed on resize")
            continue
        for index, (now, then) in enumerate(zip(after, before, strict=True)):
            if now.get("name") != then.get("name"):
                text = f"{listed} may not be renamed or reordered on resize"
                yield checks.forbidden(f"{path}[{index}].name", text)


def _removed(new: Json, old: Json, listed: str) -> Causes:
    before = trees.items(old, f"spec.{listed}")
    for index, (path, now) in enumerate(trees.indexed(new, f"spec.{listed}")):
        for kind in ("requests", "limits"):
            had = trees.members(before[index], f"resources.{kind}")
            if had.keys() - trees.members(now, f"resources.{kind}").keys():
                text = f"resource {kind} cannot be removed"
                yield checks.forbidden(f"{path}.resources.{kind}", text)


def _changed(new: Json, old: Json, listed: str) -> Causes:
    before = trees.items(old, f"spec.{listed}")
    for (path, now), then in zip(trees.indexed(new, f"spec.{listed}"), before, strict=True):
        if _fixed(now) == _fixed(then):
            continue
        if listed == "containers":
            yield checks.forbidden("spec", "only cpu and memory resources are mutable")
        else:
            text = "only cpu and memory resources for init or sidecar containers are mutable"
            yield checks.forbidden(path, text)


def _fixed(container: Json) -> Json:
    """Return a container or pod spec without its resizable resources."""
    resources = trees.members(container, "resources")
    kinds = {
        kind: trees.without(trees.members(resources, kind), *_RESIZABLE)
        for kind in ("limits", "requests")
    }
    return {**container, "resources": {**resources, **kinds}}


def _resized(container: Json, wish: Json) -> Json:
    changed = dict(container)
    for key in ("resources", "resizePolicy"):
        keep(changed, wish, key)
    return changed


def _keep_metadata(new: Json, old: Json) -> None:
    for key in _METADATA:
        keep(trees.ensure(new, "metadata"), trees.members(old, "metadata"), key)
