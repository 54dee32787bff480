"""The well-known annotations of pods and pod templates.

Source: Kubernetes pkg/apis/core/validation/validation.go (ValidatePodSpecificAnnotations,
ValidatePodSpecificAnnotationUpdates, validateSeccompAnnotationsAndFields) and
pkg/registry/core/pod/strategy.go (applyAppArmorVersionSkew).
"""

import re
from collections.abc import Iterator, Mapping

from pybernetes.machinery import well_known
from pybernetes.machinery.causes import Cause
from pybernetes.machinery.resource import Json

from .. import trees
from ..rules import checks
from ..rules.checks import Causes
from .container_lists import containers, containers_with_paths
from .scheduling import parse_list_annotation, validate_toleration
from .security import validate_app_armor

SECCOMP = "container.seccomp.security.alpha.kubernetes.io/"
"""The seccomp annotation prefix, followed by a container name."""
APP_ARMOR = "container.apparmor.security.beta.kubernetes.io/"
"""The AppArmor annotation prefix, followed by a container name."""

_TOLERATIONS_ANNOTATION = "scheduler.alpha.kubernetes.io/tolerations"
_DELETION_COST_FORM = re.compile(r"0|-\d+|[1-9]\d*")
"""A pod deletion cost: an integer that starts with neither a plus sign nor a padding zero."""
_COST_MIN = -(2**31)
_COST_MAX = 2**31 - 1
_LOCALHOST_PREFIX = "localhost/"
_RUNTIME_DEFAULTS = ("runtime/default", "docker/default")
_UNCONFINED = "unconfined"
_APP_ARMOR_TYPE_BY_ANNOTATION = {"runtime/default": "RuntimeDefault", _UNCONFINED: "Unconfined"}


def validate_annotations(annotations: Mapping[str, str], spec: Json, field: str) -> Causes:
    """Validate the annotations at `field` of a pod or pod template."""
    if not annotations:
        return
    if well_known.MIRROR_POD in annotations and not spec.get("nodeName"):
        detail = "must set spec.nodeName if mirror pod annotation is set"
        yield checks.invalid(
            f"{field}[{well_known.MIRROR_POD}]", annotations[well_known.MIRROR_POD], detail
        )
    if tolerations_json := annotations.get(_TOLERATIONS_ANNOTATION, ""):
        try:
            tolerations = parse_list_annotation(
                tolerations_json, spec_type="core.v1.PodSpec", key="tolerations"
            )
            for index, toleration in enumerate(tolerations):
                yield from validate_toleration(
                    toleration, f"{field}.{_TOLERATIONS_ANNOTATION}[{index}]"
                )
        except ValueError as error:
            yield checks.invalid(field, _TOLERATIONS_ANNOTATION, str(error))
    if not _has_valid_deletion_cost(annotations):
        key = well_known.DELETION_COST
        yield checks.invalid(f"{field}[{key}]", annotations[key], "must be a 32bit integer")
    yield from _validate_profile_names(annotations, spec, field)


def validate_updated_annotations(new: Json, old: Json, *, is_status: bool) -> Causes:
    """Validate the annotations of an updated pod.

    The old pod's may be invalid, because a Binding adds its annotations without these checks.

    Differs: a status write may keep an invalid annotation, so that the pod's node can still report.
    Kubernetes refuses such a write, unless the annotation is the deletion cost.
    """
    field = "metadata.annotations"
    annotations = trees.annotations_of(new)
    old_annotations = trees.annotations_of(old)
    if is_status and annotations == old_annotations:
        return
    if not _has_valid_deletion_cost(old_annotations):  # Kubernetes: `AllowInvalidPodDeletionCost`
        annotations = trees.without(annotations, well_known.DELETION_COST)
    tolerated: set[Cause] = set()
    if is_status:
        tolerated.update(validate_annotations(old_annotations, trees.dict_at(old, "spec"), field))
    for cause in validate_annotations(annotations, trees.dict_at(new, "spec"), field):
        if cause not in tolerated:
            yield cause


def _has_valid_deletion_cost(annotations: Mapping[str, str]) -> bool:
    cost = annotations.get(well_known.DELETION_COST, "0")
    return bool(_DELETION_COST_FORM.fullmatch(cost)) and _COST_MIN <= int(cost) <= _COST_MAX


def _validate_profile_names(annotations: Mapping[str, str], spec: Json, field: str) -> Causes:
    """Validate the annotations that name a seccomp or AppArmor profile."""
    for key, value in annotations.items():
        if key == well_known.POD_SECCOMP or key.startswith(SECCOMP):
            if value.startswith(_LOCALHOST_PREFIX):
                yield from checks.descending_path(
                    f"{field}.{key}", value.removeprefix(_LOCALHOST_PREFIX)
                )
            elif value not in (*_RUNTIME_DEFAULTS, _UNCONFINED):
                yield checks.invalid(f"{field}.{key}", value, "must be a valid seccomp profile")
        elif key.startswith(APP_ARMOR):
            container_name = key.removeprefix(APP_ARMOR)
            if all(container.get("name") != container_name for container in containers(spec)):
                yield checks.invalid(f"{field}[{key}]", container_name, "container not found")
            if (
                value
                and value not in _APP_ARMOR_TYPE_BY_ANNOTATION
                and not value.startswith(_LOCALHOST_PREFIX)
            ):
                detail = f'invalid AppArmor profile name: "{value}"'
                yield checks.invalid(f"{field}[{key}]", value, detail)


def has_profiles(annotations: Mapping[str, str]) -> bool:
    """Return whether any annotation may name a seccomp or AppArmor profile."""
    return any(key.startswith((well_known.POD_SECCOMP, SECCOMP, APP_ARMOR)) for key in annotations)


def app_armor_overrides(annotations: Mapping[str, str], spec: Json) -> Iterator[tuple[Json, Json]]:
    """Yield (container, profile) where an AppArmor annotation overrides the pod's profile.

    Containers with an appArmorProfile of their own are skipped. The profile is the annotation
    in the form of that field, or empty if the annotation is invalid.
    """
    if not has_profiles(annotations):
        return
    profile_path = "securityContext.appArmorProfile"
    for container in containers(spec):
        annotation = annotations.get(APP_ARMOR + trees.text_at(container, "name"))
        if annotation is None or trees.at(container, profile_path) is not None:
            continue
        profile = _parse_app_armor(annotation)
        if profile != trees.at(spec, profile_path):
            is_valid = not any(validate_app_armor(profile, field=""))
            yield container, (profile if is_valid else {})


def _parse_app_armor(annotation: str) -> Json:
    """Return the appArmorProfile that an annotation names; empty if it names none."""
    if annotation.startswith(_LOCALHOST_PREFIX):
        return {"type": "Localhost", "localhostProfile": annotation.removeprefix(_LOCALHOST_PREFIX)}
    if annotation in _APP_ARMOR_TYPE_BY_ANNOTATION:
        return {"type": _APP_ARMOR_TYPE_BY_ANNOTATION[annotation]}
    return {}


def validate_annotations_match_fields(
    annotations: Mapping[str, str], spec: Json, field: str
) -> Causes:
    """Check that seccomp and AppArmor annotations match the fields of the pod spec at `field`."""
    if not has_profiles(annotations):
        return
    pod_context = trees.dict_at(spec, "securityContext")
    if well_known.POD_SECCOMP in annotations:
        profile_field = f"{field}.securityContext.seccompProfile"
        profile = trees.dict_at(pod_context, "seccompProfile")
        yield from _require_matching_profile(
            annotations[well_known.POD_SECCOMP], profile, profile_field, "seccomp"
        )
    for container_field, container in containers_with_paths(spec, field):
        container_context = trees.dict_at(container, "securityContext")
        name = container.get("name") or ""
        context_field = f"{container_field}.securityContext"
        if (profile_annotation := annotations.get(SECCOMP + name)) is not None:
            profile = trees.dict_at(container_context, "seccompProfile")
            yield from _require_matching_profile(
                profile_annotation, profile, f"{context_field}.seccompProfile", "seccomp"
            )
        if (profile_annotation := annotations.get(APP_ARMOR + name)) is not None:
            pod_profile = trees.dict_at(pod_context, "appArmorProfile")
            profile = container_context.get("appArmorProfile") or pod_profile
            yield from _require_matching_profile(
                profile_annotation, profile, f"{context_field}.appArmorProfile", "apparmor"
            )


def validate_annotation_update(new: Mapping[str, str], old: Mapping[str, str]) -> Causes:
    """Forbid adding, changing or removing the AppArmor and mirror pod annotations."""
    for key, value in old.items():
        if new.get(key) != value:
            yield from _forbid_if_immutable(key, "remove or update")
    for key in new:
        if key not in old:
            yield from _forbid_if_immutable(key, "add")


def _forbid_if_immutable(key: str, change: str) -> Causes:
    field = f"metadata.annotations[{key}]"
    if key.startswith(APP_ARMOR):
        yield checks.forbidden(field, f"may not {change} AppArmor annotations")
    if key == well_known.MIRROR_POD:
        yield checks.forbidden(field, f"may not {change} mirror pod annotation")


def _require_matching_profile(annotation: str, profile: Json, field: str, mechanism: str) -> Causes:
    """Require an annotation to agree with a profile, unless the profile's type is unknown."""
    profile_type = profile.get("type")
    localhost_profile = profile.get("localhostProfile")
    if profile_type == "Unconfined":
        has_same_type = annotation == _UNCONFINED
    elif profile_type == "RuntimeDefault":
        has_same_type = annotation in _RUNTIME_DEFAULTS
    elif profile_type == "Localhost":
        has_same_type = annotation.startswith(_LOCALHOST_PREFIX)
    else:
        return
    if not has_same_type:
        detail = f"{mechanism} type in annotation and field must match"
        yield checks.forbidden(f"{field}.type", detail)
    elif (
        profile_type == "Localhost"
        and annotation.removeprefix(_LOCALHOST_PREFIX) != localhost_profile
    ):
        detail = f"{mechanism} profile in annotation and field must match"
        yield checks.forbidden(f"{field}.localhostProfile", detail)
