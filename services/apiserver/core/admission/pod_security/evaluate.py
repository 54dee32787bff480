"""Selects the checks of a Pod Security level and version, and runs them.

Source: Kubernetes staging/src/k8s.io/pod-security-admission/policy/registry.go.
"""

from collections.abc import Mapping
from typing import Final

from pybernetes.machinery.resource import Json
from pybernetes.primitives.memo import memoized

from . import baseline, parts, restricted
from .levels import BASELINE, LATEST, PRIVILEGED, Level
from .parts import Check, Finding

_ALWAYS: Final = 0
"""The minor version of Kubernetes 1.0."""

_BASELINE: Final[Mapping[str, Mapping[int, Check]]] = {
    "appArmorProfile": {_ALWAYS: baseline.app_armor_profile},
    "capabilities_baseline": {_ALWAYS: baseline.capabilities},
    "hostNamespaces": {_ALWAYS: baseline.host_namespaces},
    "hostPathVolumes": {_ALWAYS: baseline.host_path_volumes},
    "hostPorts": {_ALWAYS: baseline.host_ports},
    "hostProbesAndHostLifecycle": {34: baseline.probed_hosts},
    "privileged": {_ALWAYS: baseline.privileged},
    "procMount": {_ALWAYS: baseline.proc_mount, 35: baseline.proc_mount_35},
    "seLinuxOptions": {_ALWAYS: baseline.selinux_options, 31: baseline.selinux_options_31},
    "seccompProfile_baseline": {
        _ALWAYS: baseline.seccomp_annotations,
        19: baseline.seccomp_profile,
    },
    "sysctls": {
        _ALWAYS: baseline.sysctls,
        27: baseline.sysctls_27,
        29: baseline.sysctls_29,
        32: baseline.sysctls_32,
        37: baseline.sysctls_37,
    },
    "windowsHostProcess": {_ALWAYS: baseline.windows_host_process},
}
"""Each check's implementations, keyed by the minor version that introduced them."""

_RESTRICTED: Final[Mapping[str, Mapping[int, Check]]] = {
    "allowPrivilegeEscalation": {
        8: restricted.allow_privilege_escalation,
        25: restricted.unless(parts.is_windows, restricted.allow_privilege_escalation),
    },
    "capabilities_restricted": {
        22: restricted.capabilities,
        25: restricted.unless(parts.is_windows, restricted.capabilities),
    },
    "procMount_restricted": {35: baseline.proc_mount},
    "restrictedVolumes": {_ALWAYS: restricted.volumes},
    "runAsNonRoot": {
        _ALWAYS: restricted.run_as_non_root,
        35: restricted.unless(parts.has_user_namespace, restricted.run_as_non_root),
    },
    "runAsUser": {
        23: restricted.run_as_user,
        35: restricted.unless(parts.has_user_namespace, restricted.run_as_user),
    },
    "seccompProfile_restricted": {
        19: restricted.seccomp_profile,
        25: restricted.unless(parts.is_windows, restricted.seccomp_profile),
    },
}
"""The further checks of the restricted level, in the same form.

`unless(is_exempt, check)` skips the check for the pods that are exempt.
"""
_OVERRIDDEN_BASELINE_CHECK: Final = {
    "capabilities_restricted": "capabilities_baseline",
    "procMount_restricted": "procMount",
    "restrictedVolumes": "hostPathVolumes",
    "seccompProfile_restricted": "seccompProfile_baseline",
}
"""Restricted checks, and the baseline check that each one overrides."""


def findings(level: Level, metadata: Json, spec: Json) -> list[Finding]:
    """Return the pod's violations of a Pod Security level."""
    if level.name == PRIVILEGED:
        return []
    results = (check(metadata, spec) for check in _checks_of_level(level))
    return [finding for finding in results if finding is not None]


@memoized
def _checks_of_level(level: Level) -> tuple[Check, ...]:
    """Return the checks of the baseline or the restricted level, in the level's version."""
    version = level.newest
    if level.version != LATEST:
        version = min(int(level.version.removeprefix("v1.")), version)
    baseline_checks = _checks_in_version(_BASELINE, version)
    restricted_checks = _checks_in_version(_RESTRICTED, version)
    if level.name == BASELINE:
        return tuple(baseline_checks.values())
    for name in restricted_checks:
        if name in _OVERRIDDEN_BASELINE_CHECK:
            baseline_checks.pop(_OVERRIDDEN_BASELINE_CHECK[name], None)
    return (*baseline_checks.values(), *restricted_checks.values())


def _checks_in_version(checks: Mapping[str, Mapping[int, Check]], version: int) -> dict[str, Check]:
    """Return the implementation that each check has in a minor version, if it exists by then."""
    checks_by_name = {}
    for name, by_first_version in checks.items():
        applicable = [since for since in by_first_version if since <= version]
        if applicable:
            checks_by_name[name] = by_first_version[max(applicable)]
    return checks_by_name
