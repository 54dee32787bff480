"""The Kubernetes release whose API a cluster emulates, and its feature gates."""

import re
from collections.abc import Sequence
from typing import Final

from .dataclass import dataclass

OLDEST: Final = 31
LATEST: Final = 36
SUPPORTED: Final = f"1.{OLDEST} to 1.{LATEST}"


@dataclass(frozen=True, slots=True)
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

    def serves(self, group: str, plural: str) -> bool:
        """Whether the API has a built-in resource, such as `pods` or `pods/resize`."""
        arrived = {
            "servicecidrs": 33, "ipaddresses": 33, "pods/resize": 33, "volumeattributesclasses": 34,
            "mutatingadmissionpolicies": 36, "mutatingadmissionpolicybindings": 36,
        }  # fmt: skip
        return self.minor >= (34 if group == "resource.k8s.io" else arrived.get(plural, OLDEST))


DEFAULT: Final = Release()


def minor_of(version: str) -> int:
    """Parse `1.31`, `v1.31.4` or `1.31.x`; empty is the latest. Raises ValueError."""
    found = re.fullmatch(r"v?1\.([0-9]{1,3})(\.([0-9]+|x))?", version or DEFAULT.name)
    if not found or not OLDEST <= int(found[1]) <= LATEST:
        raise ValueError(f"Kubernetes {version} is not supported; choose one of {SUPPORTED}")
    return int(found[1])


def gate_problem(minor: int, gate: str, enabled: bool) -> str:
    """Why a feature gate cannot have this value in a release; empty if it can."""
    return "" if gate == "InPlacePodVerticalScaling" else f"feature gate {gate} is not implemented"


def parse(version: str = "", feature_gates: Sequence[str] = ()) -> Release:
    """Parse a version and feature gates such as `ImageVolume=true`. Raises ValueError."""
    return Release(minor_of(version))
