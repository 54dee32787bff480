"""The checks that the Pod Security level `restricted` adds to `baseline`.

Source: Kubernetes staging/src/k8s.io/pod-security-admission/policy.
"""

from collections.abc import Callable
from typing import Any, Final

from pybernetes.machinery.resource import Json

from ... import trees
from ...resources.container_lists import containers
from . import baseline, parts
from .parts import Check, Finding

_ALLOWED_VOLUMES: Final = frozenset(
    [
        "configMap",
        "csi",
        "downwardAPI",
        "emptyDir",
        "ephemeral",
        "image",
        "persistentVolumeClaim",
        "projected",
        "secret",
    ]
)
_FORBIDDEN_VOLUMES: Final = (
    "hostPath",
    "gcePersistentDisk",
    "awsElasticBlockStore",
    "gitRepo",
    "nfs",
    "iscsi",
    "glusterfs",
    "rbd",
    "flexVolume",
    "cinder",
    "cephfs",
    "flocker",
    "fc",
    "azureFile",
    "vsphereVolume",
    "quobyte",
    "azureDisk",
    "photonPersistentDisk",
    "portworxVolume",
    "scaleIO",
    "storageos",
)
"""The forbidden volume types. They are listed only to name them in messages."""


def unless(is_exempt: Callable[[Json], bool], check: Check) -> Check:
    """Wrap a check so that it skips exempt pods."""

    def checked(metadata: Json, spec: Json) -> Finding | None:
        return None if is_exempt(spec) else check(metadata, spec)

    return checked


def allow_privilege_escalation(_: Json, spec: Json) -> Finding | None:
    """Require allowPrivilegeEscalation=false."""
    bad_containers = parts.names(
        container
        for container in containers(spec)
        if parts.security_setting(container, "allowPrivilegeEscalation") is not False
    )
    if not bad_containers:
        return None
    subjects = parts.format_names(bad_containers)
    detail = f"{subjects} must set securityContext.allowPrivilegeEscalation=false"
    return Finding("allowPrivilegeEscalation != false", detail)


def capabilities(_: Json, spec: Json) -> Finding | None:
    """Require dropping ALL capabilities; only NET_BIND_SERVICE may be added back."""
    containers_not_dropping = list[str]()
    containers_adding = list[str]()
    added_capabilities = set[str]()
    for container in containers(spec):
        container_capabilities = parts.security_setting(container, "capabilities") or {}
        if "ALL" not in (container_capabilities.get("drop") or ()):
            containers_not_dropping.append(container.get("name") or "")
        if forbidden := {*(container_capabilities.get("add") or ())} - {"NET_BIND_SERVICE"}:
            containers_adding.append(container.get("name") or "")
            added_capabilities |= forbidden
    details = []
    path = "securityContext.capabilities"
    if containers_not_dropping:
        details.append(
            f'{parts.format_names(containers_not_dropping)} must set {path}.drop=["ALL"]'
        )
    if containers_adding:
        values_text = parts.quoted(sorted(added_capabilities))
        details.append(
            f"{parts.format_names(containers_adding)} must not include {values_text} in {path}.add"
        )
    return Finding("unrestricted capabilities", "; ".join(details)) if details else None


def volumes(_: Json, spec: Json) -> Finding | None:
    """Allow only the volume types in `_ALLOWED_VOLUMES`."""
    bad_volumes = list[str]()
    forbidden_types = set[str]()
    for volume in trees.list_at(spec, "volumes"):
        if not any(volume.get(key) is not None for key in _ALLOWED_VOLUMES):
            bad_volumes.append(volume.get("name") or "")
            volume_types = (key for key in _FORBIDDEN_VOLUMES if volume.get(key) is not None)
            forbidden_types.add(next(volume_types, "unknown"))
    if not bad_volumes:
        return None
    verb = "uses" if len(bad_volumes) == 1 else "use"
    values_text = parts.format_names(sorted(forbidden_types), "restricted volume type")
    return Finding(
        "restricted volume types",
        f"{parts.format_names(bad_volumes, 'volume')} {verb} {values_text}",
    )


def run_as_non_root(_: Json, spec: Json) -> Finding | None:
    """Require runAsNonRoot=true."""
    pod_setting = parts.security_setting(spec, "runAsNonRoot")
    reason = "runAsNonRoot != true"
    bad_containers, containers_without = _bad_and_unset(
        spec, "runAsNonRoot", is_good=lambda value: value is True
    )
    if bad_containers or pod_setting is False:
        subjects = parts.format_subjects(bad_containers, pod=pod_setting is False)
        return Finding(reason, f"{subjects} must not set securityContext.runAsNonRoot=false")
    if containers_without and not pod_setting:
        subjects = parts.format_names(containers_without)
        return Finding(reason, f"pod or {subjects} must set securityContext.runAsNonRoot=true")
    return None


def _bad_and_unset(
    spec: Json, key: str, is_good: Callable[[Any], bool]
) -> tuple[list[str], list[str]]:
    """Return the containers with a bad value in a securityContext field, and those with none."""
    bad_containers = []
    containers_without = []
    for container in containers(spec):
        setting = parts.security_setting(container, key)
        if setting is None:
            containers_without.append(container.get("name") or "")
        elif not is_good(setting):
            bad_containers.append(container.get("name") or "")
    return bad_containers, containers_without


def run_as_user(_: Json, spec: Json) -> Finding | None:
    """Forbid runAsUser=0."""
    bad_containers, _unset = _bad_and_unset(spec, "runAsUser", is_good=lambda value: value != 0)
    is_pod_bad = parts.security_setting(spec, "runAsUser") == 0
    if not bad_containers and not is_pod_bad:
        return None
    return Finding(
        "runAsUser=0",
        f"{parts.format_subjects(bad_containers, pod=is_pod_bad)} must not set runAsUser=0",
    )


def seccomp_profile(metadata: Json, spec: Json) -> Finding | None:
    """Require a RuntimeDefault or Localhost seccomp profile for every container."""
    # The baseline check rejects forbidden profiles. What remains is to require that a profile is
    # set, either for the pod or for every container.
    baseline_finding = baseline.seccomp_profile(metadata, spec)
    if baseline_finding is not None or parts.security_setting(spec, "seccompProfile") is not None:
        return baseline_finding
    _, containers_without = _bad_and_unset(spec, "seccompProfile", is_good=bool)
    if not containers_without:
        return None
    values_text = 'securityContext.seccompProfile.type to "RuntimeDefault" or "Localhost"'
    return Finding(
        "seccompProfile", f"pod or {parts.format_names(containers_without)} must set {values_text}"
    )
