"""The Kubernetes release whose API a cluster emulates, and its feature gates.

Our API is that of the latest release. An older one is emulated by leaving out its missing features.
A feature is what a feature gate or a release adds; the table in `releases.toml` lists them all. A
release is identified by its minor version: 31 is Kubernetes 1.31.

Each feature has `lists`: under keys such as `resources`, `fields` and `warnings`, the parts of the
API that belong to it, and under `needs`, the features that it depends on.
"""

import re
from collections.abc import Sequence
from functools import cache, cached_property
from typing import TYPE_CHECKING, Final

from pybernetes.primitives.dataclass import dataclass

if TYPE_CHECKING:
    from .release_table import Feature, Table

OLDEST: Final = 31
LATEST: Final = 37
SUPPORTED: Final = f"1.{OLDEST} to 1.{LATEST}"
_UNSUPPORTED: Final = "Kubernetes {} is not supported; choose one of " + SUPPORTED


@dataclass(frozen=True)
class Release:
    """Kubernetes 1.`minor`, with the feature gates that differ from that release's defaults."""

    minor: int = 36
    """The minor version. Its default defines DEFAULT, and deliberately does not follow LATEST."""
    switched: tuple[tuple[str, bool], ...] = ()
    """The name and the value of each gate that differs from its default."""

    @property
    def name(self) -> str:
        """The version without a patch level, such as `1.31`."""
        return f"1.{self.minor}"

    @property
    def git_version(self) -> str:
        """The full version, such as `v1.31.0`."""
        return f"v{self.name}.0"

    @property
    def keeps_gated_fields(self) -> bool:
        """Whether fields are stored although their gate is off. Differs: Kubernetes drops them.

        This holds only for 1.36 with default gates, whose users may rely on such fields.
        """
        return self.minor == 36 and not self.switched

    @cached_property
    def missing(self) -> "tuple[Feature, ...]":
        """The features that are off, have not yet arrived, or need another such feature."""
        table = _table()
        switched = dict(self.switched)
        features = (*table.releases, *table.gates.values())
        disabled_names = {
            feature.name
            for feature in features
            if not switched.get(feature.name, feature.is_on(self.minor))
        }
        return tuple(
            feature
            for feature in features
            if not disabled_names.isdisjoint([feature.name, *feature.lists.get("needs", ())])
        )

    @cached_property
    def _is_missing_by_name(self) -> dict[str, bool]:
        table = _table()
        missing = {feature.name for feature in self.missing}
        return {
            feature.name: feature.name in missing
            for feature in (*table.releases, *table.gates.values())
        }

    @cached_property
    def _missing_parts(self) -> dict[str, list[str]]:
        parts: dict[str, list[str]] = {}
        for feature in self.missing:
            for key, entries in feature.lists.items():
                parts.setdefault(key, []).extend(entries)
        return parts

    def without(self, key: str) -> list[str]:
        """Return the parts of the API that this release lacks, of one sort such as `fields`."""
        return list(self._missing_parts.get(key, ()))

    def disables(self, gate: str) -> bool:
        """Whether this release lacks a feature gate, or another entry of the table."""
        return self._is_missing_by_name[gate]

    def predates(self, version: str) -> bool:
        """Whether this release is older than one that the table lists, such as "1.37"."""
        return self._is_missing_by_name[version]

    def serves(self, group: str, plural: str, version: str = "") -> bool:
        """Whether the API has a built-in resource, such as `pods` or `pods/resize`."""
        # The table names a whole group (`apps/`), a version (`apps/v1/`) or a resource
        # (`apps/deployments`). A resource of the core group has no prefix.
        names = {f"{group}/", f"{group}/{version}/", f"{group}/{plural}"} if group else {plural}
        return names.isdisjoint(self.without("resources"))

    def warnings(self, texts: Sequence[str]) -> list[str]:
        """Return API warnings without the parts that only missing features would send."""
        if not texts:
            return []
        for pattern in self.without("warnings"):
            texts = [re.sub(pattern, "", text, flags=re.DOTALL) for text in texts]
        return [text for text in texts if text]


DEFAULT: Final = Release()
"""The release of a cluster that names none. Users rely on it, so it does not follow LATEST."""
NEWEST: Final = Release(LATEST)


def minor_of(version: str) -> int:
    """Parse `1.31`, `v1.31.4`, `1.31.x` or `latest`; empty is the default. Raises ValueError."""
    minor, is_supported = nearest(version)
    if not is_supported:
        raise ValueError(_UNSUPPORTED.format(version))
    return minor


def nearest(version: str) -> tuple[int, bool]:
    """Return the nearest supported minor version, and whether it is exact. Raises ValueError."""
    if version == "latest":
        return LATEST, True
    match = re.fullmatch(r"v?1\.(?P<minor>[0-9]{1,3})(\.([0-9]+|x))?", version or DEFAULT.name)
    if not match:
        raise ValueError(_UNSUPPORTED.format(version))
    requested = int(match["minor"])
    minor = min(max(requested, OLDEST), LATEST)
    return minor, minor == requested


def gate_problem(minor: int, gate: str, enabled: bool) -> str:
    """Return why a feature gate cannot have this value in a release; "" if it can."""
    table = _table()
    subject = f"feature gate {gate}"
    if gate in table.unimplemented and enabled:
        return f"{subject} is not implemented"
    if fixed_gate := table.fixed.get(gate):
        # Pybernetes cannot switch this gate, so it accepts only the gate's default value. For a
        # release older than DEFAULT, it also accepts the value that the gate has in DEFAULT. An
        # unimplemented gate gets here only if it is being disabled, which is always accepted.
        defaults = (fixed_gate.is_on(minor), fixed_gate.is_on(max(minor, DEFAULT.minor)))
        if enabled in defaults or gate in table.unimplemented:
            return ""
        return f"{subject} is not implemented" if enabled else f"{subject} cannot be disabled"
    feature = table.gates.get(gate)
    if feature is None:
        return f"{subject} is unknown"
    if enabled == feature.is_on(minor):
        return ""
    if not feature.state(minor):
        return f"{subject} does not exist in Kubernetes 1.{minor}"
    is_locked_on = feature.state(minor) == "!"
    if is_locked_on:
        return f"{subject} is locked to true in Kubernetes 1.{minor}"
    if not enabled:
        return ""
    # Try the gate out: even when it is on, it may need a feature or a resource that is missing.
    release = Release(minor, switched=((gate, enabled),))
    resources = set(feature.lists.get("resources", ()))
    if release.disables(gate) or resources.intersection(release.without("resources")):
        return f"{subject} needs an alpha or beta API in Kubernetes 1.{minor}, which is not served"
    return ""


def parse(version: str = "", feature_gates: Sequence[str] = ()) -> Release:
    """Parse a version and feature gates such as `ImageVolume=true`. Raises ValueError."""
    minor = minor_of(version)
    requested_gates = {}
    for entry in feature_gates:
        gate, _, value = (part.strip() for part in entry.partition("="))
        if value.lower() not in ("true", "false"):
            raise ValueError(f"feature gate {entry!r} must be NAME=true or NAME=false")
        requested_gates[gate] = value.lower() == "true"
    switched = []
    for gate, enabled in sorted(requested_gates.items()):
        if problem := gate_problem(minor, gate, enabled):
            raise ValueError(problem)
        feature = _table().gates.get(gate)
        if feature is not None and enabled != feature.is_on(minor):
            switched.append((gate, enabled))
    return _interned(Release(minor, tuple(switched)))


def upstream_defaults(version: str) -> tuple[str, ...]:
    """Return the settings that turn off the gates that are on here, but off in Kubernetes.

    Raises ValueError.
    """
    minor = minor_of(version)
    gates = ["ContainerStopSignals=false"] if minor >= 36 else []
    if minor == 36:
        gates.append("MaxUnavailableStatefulSet=false")
    return tuple(gates)


@cache
def _interned(release: Release) -> Release:
    """Return the first instance seen of equal releases, so that they share cached properties."""
    return DEFAULT if release == DEFAULT else release


def _table() -> "Table":
    from .release_table import load

    return load()
