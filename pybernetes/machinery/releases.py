"""The Kubernetes release whose API a cluster emulates, and its feature gates.

The differences between releases are in `releases.toml`, which the default release never reads.
"""

import re
from collections.abc import Sequence
from typing import TYPE_CHECKING, Final

from pybernetes.primitives.cached import cached_property
from pybernetes.primitives.dataclass import dataclass

if TYPE_CHECKING:
    from .release_table import Feature, Table

OLDEST: Final = 31
LATEST: Final = 36
SUPPORTED: Final = f"1.{OLDEST} to 1.{LATEST}"
_UNSUPPORTED: Final = "Kubernetes {} is not supported; choose one of " + SUPPORTED


@dataclass(frozen=True)
class Release:
    """Kubernetes 1.`minor`, with the feature gates that differ from that release's defaults."""

    minor: int = LATEST
    switched: tuple[tuple[str, bool], ...] = ()

    @property
    def name(self) -> str:
        """Such as `1.31`."""
        return f"1.{self.minor}"

    @property
    def git_version(self) -> str:
        """Such as `v1.31.0`."""
        return f"v{self.name}.0"

    @cached_property
    def missing(self) -> "tuple[Feature, ...]":
        """The features that are off or have not yet arrived."""
        if self == DEFAULT:
            return ()
        table, switched = _table(), dict(self.switched)
        features = (*table.releases, *table.gates.values())
        return tuple(one for one in features if not switched.get(one.name, one.is_on(self.minor)))

    def without(self, key: str) -> list[str]:
        """Return what the missing features list under a key of the table, such as `fields`."""
        return [entry for feature in self.missing for entry in feature.lists.get(key, ())]

    def disables(self, gate: str) -> bool:
        """Whether a gate that is on in the default release is off in this one."""
        return any(feature.name == gate for feature in self.missing)

    def serves(self, group: str, plural: str) -> bool:
        """Whether the API has a built-in resource, such as `pods` or `pods/resize`."""
        names = {f"{group}/", f"{group}/{plural}"} if group else {plural}
        return names.isdisjoint(self.without("resources"))

    def warnings(self, texts: Sequence[str]) -> list[str]:
        """Return the API warnings of the latest release as this one sends them."""
        for pattern in self.without("warnings") if texts else ():
            texts = [re.sub(pattern, "", text, flags=re.DOTALL) for text in texts]
        return [text for text in texts if text]


DEFAULT: Final = Release()


def minor_of(version: str) -> int:
    """Parse `1.31`, `v1.31.4` or `1.31.x`; empty is the latest. Raises ValueError."""
    minor, is_supported = nearest(version)
    if not is_supported:
        raise ValueError(_UNSUPPORTED.format(version))
    return minor


def nearest(version: str) -> tuple[int, bool]:
    """Return the nearest supported minor version, and whether it is exact. Raises ValueError."""
    found = re.fullmatch(r"v?1\.([0-9]{1,3})(\.([0-9]+|x))?", version or DEFAULT.name)
    if not found:
        raise ValueError(_UNSUPPORTED.format(version))
    minor = min(max(int(found[1]), OLDEST), LATEST)
    return minor, minor == int(found[1])


def gate_problem(minor: int, gate: str, enabled: bool) -> str:
    """Why a feature gate cannot have this value in a release; empty if it can."""
    table, subject = _table(), f"feature gate {gate}"
    if gate in table.unimplemented and enabled:
        return f"{subject} is not implemented"
    if fixed := table.fixed.get(gate):
        if enabled in (fixed.is_on(minor), fixed.is_on(LATEST)) or gate in table.unimplemented:
            return ""
        return f"{subject} is not implemented" if enabled else f"{subject} cannot be disabled"
    feature = table.gates.get(gate)
    if feature is None:
        return f"{subject} is unknown"
    if enabled == feature.is_on(minor):
        return ""
    if not feature.state(minor):
        return f"{subject} does not exist in Kubernetes 1.{minor}"
    if feature.state(minor) == "!":
        return f"{subject} is locked to true in Kubernetes 1.{minor}"
    absent = Release(minor, ((gate, enabled),)).without("resources")
    if enabled and set(absent) & set(feature.lists.get("resources", ())):
        return f"{subject} needs an alpha or beta API in Kubernetes 1.{minor}, which is not served"
    return ""


def parse(version: str = "", feature_gates: Sequence[str] = ()) -> Release:
    """Parse a version and feature gates such as `ImageVolume=true`. Raises ValueError."""
    minor, wanted = minor_of(version), {}
    for entry in feature_gates:
        gate, _, value = (part.strip() for part in entry.partition("="))
        if value.lower() not in ("true", "false"):
            raise ValueError(f"feature gate {entry!r} must be NAME=true or NAME=false")
        wanted[gate] = value.lower() == "true"
    switched = []
    for gate, enabled in sorted(wanted.items()):
        if problem := gate_problem(minor, gate, enabled):
            raise ValueError(problem)
        feature = _table().gates.get(gate)
        if feature is not None and enabled != feature.is_on(minor):
            switched.append((gate, enabled))
    return Release(minor, tuple(switched))


def _table() -> "Table":
    from .release_table import load

    return load()
