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

_BASELINE: Final[Mapping[str, Mapping[int, Check]]] = {
    "appArmorProfile": {0: baseline.app_armor_profile},
    "capabilities_baseline": {0: baseline.capabilities},
    "hostNamespaces": {0: baseline.host_namespaces},
    "hostPathVolumes": {0: baseline.host_path_volumes},
    "hostPorts": {0: baseline.host_ports},
    "hostProbesAndHostLifecycle": {34: baseline.probed_hosts},
    "privileged": {0: baseline.privileged},
    "procMount": {0: baseline.proc_mount, 35: baseline.proc_mount_35},
    "seLinuxOptions": {0: baseline.selinux_options, 31: baseline.selinux_options_31},
    "seccompProfile_baseline": {0: baseline.seccomp_annotations, 19: baseline.seccomp_profile},
    "sysctls": {
        0: baseline.sysctls,
        27: baseline.sysctls_27,
        29: baseline.sysctls_29,
        32: baseline.sysctls_32,
        37: baseline.sysctls_37,
    },
    "windowsHostProcess": {0: baseline.windows_host_process},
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
    "restrictedVolumes": {0: restricted.volumes},
    "runAsNonRoot": {
        0: restricted.run_as_non_root,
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
_REPLACED: Final = {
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
    results = (check(metadata, spec) for check in _checks(level))
    return [finding for finding in results if finding is not None]


@memoized
def _checks(level: Level) -> tuple[Check, ...]:
    """Return the checks of the baseline or the restricted level, in the level's version."""
    version = level.newest  # the cluster's own minor version, such as 35 for v1.35
    if level.version != LATEST:
        version = min(int(level.version.removeprefix("v1.")), version)
    baseline_checks = _as_of(_BASELINE, version)
    restricted_checks = _as_of(_RESTRICTED, version)
    if level.name == BASELINE:
        return tuple(baseline_checks.values())
    for name in restricted_checks:
        if name in _REPLACED:
            baseline_checks.pop(_REPLACED[name], None)
    return (*baseline_checks.values(), *restricted_checks.values())


def _as_of(checks: Mapping[str, Mapping[int, Check]], version: int) -> dict[str, Check]:
    """Return the implementation that each check has in a minor version, if it exists by then."""
    checks_by_name = {}
    for name, versions in checks.items():
        applicable = [since for since in versions if since <= version]
        if applicable:
            checks_by_name[name] = versions[max(applicable)]
    return checks_by_name
