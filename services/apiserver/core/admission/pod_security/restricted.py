"""The checks that the Pod Security level `restricted` adds to `baseline`.

Each check takes a pod's metadata and spec, and returns its violation as a `Finding`, or None.
`parts.security_setting` reads one field of a pod's or a container's securityContext.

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
_OTHER_VOLUMES: Final = (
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


def unless(exempt: Callable[[Json], bool], check: Check) -> Check:
    """Wrap a check so that it skips exempt pods."""

    def checked(metadata: Json, spec: Json) -> Finding | None:
        return None if exempt(spec) else check(metadata, spec)

    return checked


def allow_privilege_escalation(_: Json, spec: Json) -> Finding | None:
    """Require allowPrivilegeEscalation=false."""
    bad = parts.names(
        container
        for container in containers(spec)
        if parts.security_setting(container, "allowPrivilegeEscalation") is not False
    )
    if not bad:
        return None
    detail = f"{parts.format_names(bad)} must set securityContext.allowPrivilegeEscalation=false"
    return Finding("allowPrivilegeEscalation != false", detail)


def capabilities(_: Json, spec: Json) -> Finding | None:
    """Require dropping ALL capabilities; only NET_BIND_SERVICE may be added back."""
    not_dropping = list[str]()
    adding = list[str]()
    added = set[str]()
    for container in containers(spec):
        container_capabilities = parts.security_setting(container, "capabilities") or {}
        if "ALL" not in (container_capabilities.get("drop") or ()):
            not_dropping.append(container.get("name") or "")
        if forbidden := {*(container_capabilities.get("add") or ())} - {"NET_BIND_SERVICE"}:
            adding.append(container.get("name") or "")
            added |= forbidden
    details = []
    path = "securityContext.capabilities"
    if not_dropping:
        details.append(f'{parts.format_names(not_dropping)} must set {path}.drop=["ALL"]')
    if adding:
        values_text = parts.quoted(sorted(added))
        details.append(f"{parts.format_names(adding)} must not include {values_text} in {path}.add")
    return Finding("unrestricted capabilities", "; ".join(details)) if details else None


def volumes(_: Json, spec: Json) -> Finding | None:
    """Allow only the volume types in `_ALLOWED_VOLUMES`."""
    bad = list[str]()
    forbidden_types = set[str]()
    for volume in trees.items(spec, "volumes"):
        if not any(volume.get(key) is not None for key in _ALLOWED_VOLUMES):
            bad.append(volume.get("name") or "")
            volume_types = (key for key in _OTHER_VOLUMES if volume.get(key) is not None)
            forbidden_types.add(next(volume_types, "unknown"))
    if not bad:
        return None
    use = "uses" if len(bad) == 1 else "use"
    values_text = parts.format_names(sorted(forbidden_types), "restricted volume type")
    return Finding(
        "restricted volume types", f"{parts.format_names(bad, 'volume')} {use} {values_text}"
    )


def run_as_non_root(_: Json, spec: Json) -> Finding | None:
    """Require runAsNonRoot=true."""
    pod_setting = parts.security_setting(spec, "runAsNonRoot")
    key = "runAsNonRoot"
    reason = "runAsNonRoot != true"
    bad, unset = _bad_and_unset(spec, key, lambda value: value is True)
    if bad or pod_setting is False:
        subjects = parts.format_subjects(bad, pod=pod_setting is False)
        return Finding(reason, f"{subjects} must not set securityContext.runAsNonRoot=false")
    if unset and not pod_setting:
        subjects = parts.format_names(unset)
        return Finding(reason, f"pod or {subjects} must set securityContext.runAsNonRoot=true")
    return None


def _bad_and_unset(
    spec: Json, key: str, is_good: Callable[[Any], bool]
) -> tuple[list[str], list[str]]:
    """Return the containers with a bad value in a securityContext field, and those with none."""
    bad = []
    unset = []
    for container in containers(spec):
        setting = parts.security_setting(container, key)
        if setting is None:
            unset.append(container.get("name") or "")
        elif not is_good(setting):
            bad.append(container.get("name") or "")
    return bad, unset


def run_as_user(_: Json, spec: Json) -> Finding | None:
    """Forbid runAsUser=0."""
    bad, _unset = _bad_and_unset(spec, "runAsUser", lambda value: value != 0)
    is_pod_bad = parts.security_setting(spec, "runAsUser") == 0
    if not bad and not is_pod_bad:
        return None
    return Finding(
        "runAsUser=0", f"{parts.format_subjects(bad, pod=is_pod_bad)} must not set runAsUser=0"
    )


def seccomp_profile(metadata: Json, spec: Json) -> Finding | None:
    """Require a RuntimeDefault or Localhost seccomp profile for every container."""
    # The baseline check rejects forbidden profiles. What remains is to require that a profile is
    # set, either for the pod or for every container.
    baseline_finding = baseline.seccomp_profile(metadata, spec)
    if baseline_finding is not None or parts.security_setting(spec, "seccompProfile") is not None:
        return baseline_finding
    _, unset = _bad_and_unset(spec, "seccompProfile", is_good=bool)
    if not unset:
        return None
    values_text = 'securityContext.seccompProfile.type to "RuntimeDefault" or "Localhost"'
    return Finding("seccompProfile", f"pod or {parts.format_names(unset)} must set {values_text}")
