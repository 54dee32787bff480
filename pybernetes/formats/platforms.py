"""Processor architectures by their names in Go, which Kubernetes and image indexes use.

Source: containerd, platforms/database.go (normalizeArch).
"""

import platform
from collections.abc import Mapping
from typing import Final

_ALIASES: Final[Mapping[str, tuple[str, str]]] = {
    "x86_64": ("amd64", ""),
    "x86-64": ("amd64", ""),
    "aarch64": ("arm64", ""),
    "armv7l": ("arm", "v7"),
    "armhf": ("arm", "v7"),
    "armv6l": ("arm", "v6"),
    "armel": ("arm", "v6"),
    "i386": ("386", ""),
    "i686": ("386", ""),
}
"""The architecture and the variant that each other name stands for."""
_BASELINES: Final = {"amd64": ("v1",), "arm64": ("v8", "v8.0")}
"""The default variants, which are equivalent to no variant."""


def normalise(architecture: str, variant: str = "") -> tuple[str, str]:
    """Return the canonical architecture and variant for an image platform or `uname -m` output."""
    architecture = architecture.lower()
    architecture, implied_variant = _ALIASES.get(architecture, (architecture, ""))
    if variant.isdigit():
        variant = f"v{variant}"
    variant = variant.lower() or implied_variant
    if variant in _BASELINES.get(architecture, ()):
        variant = ""
    return architecture, variant


def go_architecture(machine: str) -> str:
    """Return the GOARCH name, which Kubernetes uses, for a machine type."""
    return normalise(machine)[0]


def architecture_mismatch(architecture: str) -> str:
    """Return "is for X, but this machine is Y" for an image of another architecture, else ""."""
    own = go_architecture(platform.machine())
    if not architecture or go_architecture(architecture) == own:
        return ""
    return f"is for {architecture}, but this machine is {own}"
