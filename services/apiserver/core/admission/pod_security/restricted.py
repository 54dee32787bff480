"""The checks that the level `restricted` adds to `baseline`.

Source: Kubernetes staging/src/k8s.io/pod-security-admission/policy.
"""

from collections.abc import Callable
from typing import Any, Final

from pybernetes.machinery.resource import Json

from ... import trees
from . import baseline, parts
from .parts import Check, Finding

_VOLUMES: Final = frozenset(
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


def unless(exempt: Callable[[Json], bool], check: Check) -> Check:
    """Wrap a check so that it skips exempt pods."""

    def checked(metadata: Json, spec: Json) -> Finding | None:
        return None if exempt(spec) else check(metadata, spec)

    return checked


def allow_privilege_escalation(_: Json, spec: Json) -> Finding | None:
    """Require allowPrivilegeEscalation=false."""
    bad = parts.names(
        each
        for each in parts.containers(spec)
        if parts.context(each, "allowPrivilegeEscalation") is not False
    )
    if not bad:
        return None
    detail = f"{parts.listed(bad)} must set securityContext.allowPrivilegeEscalation=false"
    return Finding("allowPrivilegeEscalation != false", detail)


def capabilities(_: Json, spec: Json) -> Finding | None:
    """Require dropping ALL capabilities; only NET_BIND_SERVICE may be added back."""
    not_dropping = list[str]()
    adding = list[str]()
    added = set[str]()
    for container in parts.containers(spec):
        container_capabilities = parts.context(container, "capabilities") or {}
        if "ALL" not in (container_capabilities.get("drop") or ()):
            not_dropping.append(container.get("name") or "")
        if forbidden := {*(container_capabilities.get("add") or ())} - {"NET_BIND_SERVICE"}:
            adding.append(container.get("name") or "")
            added |= forbidden
    details = []
    path = "securityContext.capabilities"
    if not_dropping:
        details.append(f'{parts.listed(not_dropping)} must set {path}.drop=["ALL"]')
    if adding:
        values_text = parts.quoted(sorted(added))
        details.append(f"{parts.listed(adding)} must not include {values_text} in {path}.add")
    return Finding("unrestricted capabilities", "; ".join(details)) if details else None


def volumes(_: Json, spec: Json) -> Finding | None:
    """Allow only the volume types in `_VOLUMES`."""
    bad = list[str]()
    forbidden_types = set[str]()
    for volume in trees.items(spec, "volumes"):
        if not any(volume.get(key) is not None for key in _VOLUMES):
            bad.append(volume.get("name") or "")
            volume_types = (key for key in _OTHER_VOLUMES if volume.get(key) is not None)
            forbidden_types.add(next(volume_types, "unknown"))
    if not bad:
        return None
    use = "uses" if len(bad) == 1 else "use"
    values_text = parts.listed(sorted(forbidden_types), "restricted volume type")
    return Finding("restricted volume types", f"{parts.listed(bad, 'volume')} {use} {values_text}")


def run_as_non_root(_: Json, spec: Json) -> Finding | None:
    """Require runAsNonRoot=true."""
    pod = parts.context(spec, "runAsNonRoot")
    key = "runAsNonRoot"
    reason = "runAsNonRoot != true"
    bad, unset = _bad_and_unset(spec, key, lambda value: value is True)
    if bad or pod is False:
        subjects = parts.setters(bad, pod=pod is False)
        return Finding(reason, f"{subjects} must not set securityContext.runAsNonRoot=false")
    if unset and not pod:
        subjects = parts.listed(unset)
        return Finding(reason, f"pod or {subjects} must set securityContext.runAsNonRoot=true")
    return None


def _bad_and_unset(
    spec: Json, key: str, is_good: Callable[[Any], bool]
) -> tuple[list[str], list[str]]:
    """Return the containers that set a securityContext field to a bad value, and those that omit
    it.
    """
    bad = []
    unset = []
    for container in parts.containers(spec):
        setting = parts.context(container, key)
        if setting is None:
            unset.append(container.get("name") or "")
        elif not is_good(setting):
            bad.append(container.get("name") or "")
    return bad, unset


def run_as_user(_: Json, spec: Json) -> Finding | None:
    """Forbid runAsUser=0."""
    bad, _unset = _bad_and_unset(spec, "runAsUser", lambda value: value != 0)
    bad_pod = parts.context(spec, "runAsUser") == 0
    if not bad and not bad_pod:
        return None
    return Finding("runAsUser=0", f"{parts.setters(bad, pod=bad_pod)} must not set runAsUser=0")


def seccomp_profile(metadata: Json, spec: Json) -> Finding | None:
    """Require a RuntimeDefault or Localhost seccomp profile for every container."""
    baseline_finding = baseline.seccomp_profile(metadata, spec)
    if baseline_finding is not None or parts.context(spec, "seccompProfile") is not None:
        return baseline_finding
    _, unset = _bad_and_unset(spec, "seccompProfile", bool)
    if not unset:
        return None
    values_text = 'securityContext.seccompProfile.type to "RuntimeDefault" or "Localhost"'
    return Finding("seccompProfile", f"pod or {parts.listed(unset)} must set {values_text}")
