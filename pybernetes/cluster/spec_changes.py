"""Applies the flags of `pybernetes up` to a cluster's spec, or refuses a change. Pure."""

from collections.abc import Mapping
from dataclasses import replace
from typing import Any

from pybernetes.machinery import releases

from .setting_types import Changes
from .settings import SETTINGS, flag_of
from .spec import ClusterError, ClusterSpec


def with_split_ranges(overrides: Mapping[str, Any]) -> dict[str, Any]:
    """Return the fields that flags set, with a dual-stack --service-cidr as two fields."""
    ipv4, comma, ipv6 = overrides.get("service_cidr", "").partition(",")
    if not comma:
        return dict(overrides)
    return {**overrides, "service_cidr": ipv4, "service_cidr_ipv6": ipv6}


def reconcile(
    saved: ClusterSpec | None, desired: ClusterSpec, explicit_fields: frozenset[str]
) -> ClusterSpec:
    """Return the spec to start: the saved one, updated with the `explicit_fields`.

    Raises ClusterError for a change to an immutable field, or for a downgrade.
    """
    if "kubernetes_version" in explicit_fields:
        desired = replace(desired, kubernetes_version=_next_version(saved, desired))
    if saved is None:
        return desired
    _refuse_impossible_changes(saved, desired, explicit_fields)
    names = explicit_fields & {*SETTINGS, "machine"}
    return replace(saved, **{name: getattr(desired, name) for name in names})


def _refuse_impossible_changes(
    saved: ClusterSpec, desired: ClusterSpec, explicit_fields: frozenset[str]
) -> None:
    """Raise ClusterError for a change that not even a stopped cluster allows."""
    immutable = [name for name, setting in SETTINGS.items() if setting.changes is Changes.NEVER]
    immutable.append("service_cidr_ipv6")
    if saved.machine:
        immutable.append("nodes")
    for name in immutable:
        old = getattr(saved, name)
        new = getattr(desired, name)
        if name in explicit_fields and new != old:
            flag = flag_of(name.removesuffix("_ipv6"))  # --service-cidr sets both ranges
            advice = "delete the cluster with `pybernetes down --purge`"
            if name == "nodes":
                advice = "add machines with `pybernetes join` on each"
            raise ClusterError(
                f"{flag}: Invalid value: {new}: this cluster was created with"
                f" {'no IPv6 range' if old == '' else old}, which cannot be changed; {advice}"
            )
    if "etcd_servers" in explicit_fields and bool(saved.etcd_servers) != bool(desired.etcd_servers):
        raise ClusterError(
            "--etcd-servers: the cluster's data would stay behind; move it with `pybernetes backup`"
            " and `pybernetes restore` (docs/backup.md)"
        )


def _next_version(saved: ClusterSpec | None, desired: ClusterSpec) -> str:
    """Return the requested Kubernetes version, or else the saved one, as MAJOR.MINOR."""
    saved_version = saved.kubernetes_version if saved else ""
    version = desired.kubernetes_version or saved_version
    try:
        release = releases.parse(version)
        if saved and release.minor < releases.minor_of(saved.kubernetes_version):
            raise ValueError(
                f"this cluster runs Kubernetes {saved.kubernetes_version} and cannot be downgraded;"
                " create an empty cluster with another --name"
            )
    except ValueError as error:
        raise ClusterError(f"--kubernetes-version: Invalid value: {version!r}: {error}") from error
    return release.name
