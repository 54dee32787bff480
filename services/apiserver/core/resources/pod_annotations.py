"""The well-known annotations of pods and pod templates.

Source: Kubernetes pkg/apis/core/validation/validation.go (ValidatePodSpecificAnnotations,
ValidatePodSpecificAnnotationUpdates, validateSeccompAnnotationsAndFields) and
pkg/registry/core/pod/strategy.go (applyAppArmorVersionSkew).
"""

import re
from collections.abc import Iterator, Mapping

from pybernetes.machinery import well_known
from pybernetes.machinery.resource import Json

from .. import trees
from ..rules import checks
from ..rules.checks import Causes
from .scheduling import annotated_list, validate_toleration
from .security import CONTAINER_LISTS, validate_app_armor

SECCOMP = "container.seccomp.security.alpha.kubernetes.io/"
"""The seccomp annotation prefix, followed by a container name."""
APP_ARMOR = "container.apparmor.security.beta.kubernetes.io/"
"""The AppArmor annotation prefix, followed by a container name."""

_TOLERATIONS = "scheduler.alpha.kubernetes.io/tolerations"
_COST_FORM = re.compile(r"0|-\d+|[1-9]\d*")
_COST_MAX = 2**31 - 1
_LOCAL = "localhost/"
_DEFAULTS = ("runtime/default", "docker/default")
_UNCONFINED = "unconfined"
_APP_ARMOR_TYPES = {"runtime/default": "RuntimeDefault", _UNCONFINED: "Unconfined"}


def validate_annotations(annotations: Mapping[str, str], spec: Json, field: str) -> Causes:
    """Validate the annotations at `field` of a pod or pod template."""
    if not annotations:
        return
    if well_known.MIRROR_POD in annotations and not spec.get("nodeName"):
        text = "must set spec.nodeName if mirror pod annotation is set"
        yield checks.invalid(
            f"{field}[{well_known.MIRROR_POD}]", annotations[well_known.MIRROR_POD], text
        )
    if text := annotations.get(_TOLERATIONS, ""):
        try:
            for index, each in enumerate(annotated_list(text, "core.v1.PodSpec", "tolerations")):
                yield from validate_toleration(each, f"{field}.{_TOLERATIONS}[{index}]")
        except ValueError as error:
            yield checks.invalid(field, _TOLERATIONS, str(error))
    cost = annotations.get(well_known.DELETION_COST, "0")
    if not _COST_FORM.fullmatch(cost) or not -_COST_MAX - 1 <= int(cost) <= _COST_MAX:
        yield checks.invalid(
            f"{field}[{well_known.DELETION_COST}]", cost, "must be a 32bit integer"
        )
    for key, value in annotations.items():
        if key == well_known.POD_SECCOMP or key.startswith(SECCOMP):
            if value.startswith(_LOCAL):
                yield from checks.descending_path(f"{field}.{key}", value.removeprefix(_LOCAL))
            elif value not in (*_DEFAULTS, _UNCONFINED):
                yield checks.invalid(f"{field}.{key}", value, "must be a valid seccomp profile")
        elif key.startswith(APP_ARMOR):
            container = key.removeprefix(APP_ARMOR)
            if all(each.get("name") != container for _, each in _containers(spec, "")):
                yield checks.invalid(f"{field}[{key}]", container, "container not found")
            if value not in ("", _DEFAULTS[0], _UNCONFINED) and not value.startswith(_LOCAL):
                text = f'invalid AppArmor profile name: "{value}"'
                yield checks.invalid(f"{field}[{key}]", value, text)


def has_profiles(annotations: Mapping[str, str]) -> bool:
    """Return whether any annotation may name a seccomp or AppArmor profile."""
    return any(key.startswith((well_known.POD_SECCOMP, SECCOMP, APP_ARMOR)) for key in annotations)


def app_armor_overrides(annotations: Mapping[str, str], spec: Json) -> Iterator[tuple[Json, Json]]:
    """Yield each container that only an annotation gives its own AppArmor profile, with that.

    The profile is empty if the annotation is invalid.
    """
    field = "securityContext.appArmorProfile"
    for _, container in _containers(spec, "") if has_profiles(annotations) else ():
        text = annotations.get(APP_ARMOR + trees.text(container, "name"))
        if text is None or trees.at(container, field) is not None:
            continue
        profile = {"type": _APP_ARMOR_TYPES[text]} if text in _APP_ARMOR_TYPES else {}
        if text.startswith(_LOCAL):
            profile = {"type": "Localhost", "localhostProfile": text.removeprefix(_LOCAL)}
        if profile != trees.at(spec, field):
            yield container, {} if any(validate_app_armor(profile, "")) else profile


def validate_annotations_match_fields(
    annotations: Mapping[str, str], spec: Json, field: str
) -> Causes:
    """Check that seccomp and AppArmor annotations match the fields of the pod spec at `field`."""
    if not has_profiles(annotations):
        return
    context = trees.members(spec, "securityContext")
    if well_known.POD_SECCOMP in annotations:
        path = f"{field}.securityContext.seccompProfile"
        profile = trees.members(context, "seccompProfile")
        yield from _check_match(annotations[well_known.POD_SECCOMP], profile, path, "seccomp")
    for path, container in _containers(spec, field):
        container_context = trees.members(container, "securityContext")
        name = container.get("name") or ""
        path = f"{path}.securityContext"
        if (profile_annotation := annotations.get(SECCOMP + name)) is not None:
            profile = trees.members(container_context, "seccompProfile")
            yield from _check_match(
                profile_annotation, profile, f"{path}.seccompProfile", "seccomp"
            )
        if (profile_annotation := annotations.get(APP_ARMOR + name)) is not None:
            profile = container_context.get("appArmorProfile") or trees.members(
                context, "appArmorProfile"
            )
            yield from _check_match(
                profile_annotation, profile, f"{path}.appArmorProfile", "apparmor"
            )


def validate_annotation_update(new: Mapping[str, str], old: Mapping[str, str]) -> Causes:
    """Forbid adding, changing or removing the AppArmor and mirror pod annotations."""
    for changed, verb in ((old, "remove or update"), (new, "add")):
        for key, value in changed.items():
            if new.get(key) == value if verb != "add" else key in old:
                continue
            path = f"metadata.annotations[{key}]"
            if key.startswith(APP_ARMOR):
                yield checks.forbidden(path, f"may not {verb} AppArmor annotations")
            if key == well_known.MIRROR_POD:
                yield checks.forbidden(path, f"may not {verb} mirror pod annotation")


def _containers(spec: Json, field: str) -> Iterator[tuple[str, Json]]:
    for list_name in CONTAINER_LISTS:
        yield from trees.indexed(spec, list_name, f"{field}.")


def _check_match(annotation: str, profile: Json, field: str, label: str) -> Causes:
    kind = profile.get("type")
    name = profile.get("localhostProfile")
    is_same = {
        "Unconfined": annotation == _UNCONFINED,
        "RuntimeDefault": annotation in _DEFAULTS,
        "Localhost": annotation.startswith(_LOCAL),
    }.get(kind or "", True)
    if not is_same:
        text = f"{label} type in annotation and field must match"
        yield checks.forbidden(f"{field}.type", text)
    elif kind == "Localhost" and annotation.removeprefix(_LOCAL) != name:
        text = f"{label} profile in annotation and field must match"
        yield checks.forbidden(f"{field}.localhostProfile", text)
