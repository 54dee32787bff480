"""Pod Security levels and versions, parsed from namespace labels.

Source: Kubernetes staging/src/k8s.io/pod-security-admission/api/helpers.go.
"""

import re
from collections.abc import Mapping
from dataclasses import replace
from typing import Final

from pybernetes.machinery import releases
from pybernetes.machinery.causes import Cause
from pybernetes.machinery.resource import Json
from pybernetes.primitives.dataclass import dataclass

from ...rules import checks

PREFIX: Final = "pod-security.kubernetes.io/"
PRIVILEGED: Final = "privileged"
BASELINE: Final = "baseline"
RESTRICTED: Final = "restricted"
LEVELS: Final = (PRIVILEGED, BASELINE, RESTRICTED)
"""The Pod Security levels, from least to most restrictive."""
LATEST: Final = "latest"
MODES: Final = ("enforce", "audit", "warn")

_VERSION: Final = re.compile(r"v1\.([0-9]|[1-9][0-9]*)")
_INVALID_VERSION: Final = 'must be "latest" or "v1.x"'


@dataclass(frozen=True, slots=True)
class Level:
    """A Pod Security level pinned to a Kubernetes version."""

    name: str = PRIVILEGED
    version: str = LATEST
    newest: int = releases.LATEST
    """The cluster's minor version, which is what `latest` and any later version mean."""

    def __str__(self) -> str:
        return f"{self.name}:{self.version}"

    @property
    def rank(self) -> int:
        """The level's position in LEVELS; higher is stricter."""
        return LEVELS.index(self.name)


@dataclass(frozen=True, slots=True)
class Policy:
    """The enforce, audit and warn levels of a namespace."""

    enforce: Level = Level()
    audit: Level = Level()
    warn: Level = Level()

    @property
    def is_privileged(self) -> bool:
        """Whether all three modes are `privileged`, so that no check needs to run."""
        return {self.enforce.name, self.audit.name, self.warn.name} == {PRIVILEGED}


def policy_of(labels: Mapping[str, str], default: Policy) -> tuple[Policy, list[Cause]]:
    """Parse namespace labels into a policy and validation errors.

    An invalid level falls back to `restricted` for enforce, and to `privileged` for warn and audit.
    """
    if not any(key.startswith(PREFIX) for key in labels):
        return default, []
    levels_by_mode = {mode: getattr(default, mode) for mode in MODES}
    faults = list[Cause]()
    for mode in MODES:
        name = labels.get(f"{PREFIX}{mode}")
        version = labels.get(f"{PREFIX}{mode}-version")
        if name is not None:
            if name not in LEVELS:
                faults.append(_invalid_label(mode, name, f"must be one of {', '.join(LEVELS)}"))
                name = RESTRICTED if mode == "enforce" else PRIVILEGED
            levels_by_mode[mode] = replace(levels_by_mode[mode], name=name)
        if version is not None:
            if not is_version(version):
                faults.append(_invalid_label(f"{mode}-version", version, _INVALID_VERSION))
                version = LATEST
            levels_by_mode[mode] = replace(levels_by_mode[mode], version=version)
    # Without a warn label, warnings are at least as strict as a valid enforce label.
    warn_follows_enforce = (
        labels.get(f"{PREFIX}enforce") in LEVELS and f"{PREFIX}warn" not in labels
    )
    enforce = levels_by_mode["enforce"]
    warn = levels_by_mode["warn"]
    if warn_follows_enforce and enforce.rank > warn.rank:
        has_own_version = f"{PREFIX}warn-version" in labels
        levels_by_mode["warn"] = replace(warn, name=enforce.name) if has_own_version else enforce
    return Policy(**levels_by_mode), faults


def is_version(text: str) -> bool:
    """Return whether a label value is a valid version: `latest` or `v1.x`."""
    return text == LATEST or _VERSION.fullmatch(text) is not None


def _invalid_label(key: str, value: str, detail: str) -> Cause:
    return checks.invalid(f"metadata.labels[{PREFIX}{key}]", value, detail)


def default_policy(configured: Json, newest: int = releases.LATEST) -> tuple[Policy, list[Cause]]:
    """Parse the configured default policy, and return it with its validation errors."""
    levels_by_mode = {}
    faults = []
    for mode in MODES:
        name = configured.get(mode) or PRIVILEGED
        version = configured.get(f"{mode}-version") or LATEST
        if name not in LEVELS:
            detail = f"must be one of {', '.join(LEVELS)}"
            faults.append(checks.invalid(f"defaults.{mode}", name, detail))
            name = PRIVILEGED
        if not is_version(version):
            faults.append(checks.invalid(f"defaults.{mode}-version", version, _INVALID_VERSION))
            version = LATEST
        levels_by_mode[mode] = Level(name, version, newest)
    return Policy(**levels_by_mode), faults


def checks_pods(new: Policy, old: Policy) -> bool:
    """Return whether a policy change requires re-checking the existing pods."""
    if new.enforce == old.enforce or new.enforce.name == PRIVILEGED:
        return False
    is_same_version = new.enforce.version == old.enforce.version
    return not is_same_version or new.enforce.rank > old.enforce.rank


def exempt_namespace_warning(
    name: str, policy: Policy, default: Policy, labels: Mapping[str, str]
) -> str:
    """Return the warning for Pod Security labels on an exempt namespace, or "" for none."""
    if policy.is_privileged or policy == default:
        return ""
    modes = [
        f"{mode}={getattr(policy, mode)}"
        for mode in MODES
        if getattr(policy, mode).name != PRIVILEGED
        and any(f"{PREFIX}{mode}{part}" in labels for part in ("", "-version"))
    ]
    return (
        f'namespace "{name}" is exempt from Pod Security, and the policy ({", ".join(modes)}) '
        "will be ignored"
    )
