"""The platform of this machine, which is the only one that a build supports."""

import platform
from typing import Final

from pybernetes.formats.platforms import normalise

# The names that images use: `x86_64` becomes ("amd64", "").
ARCHITECTURE, VARIANT = normalise(platform.machine())
PLATFORM = f"linux/{ARCHITECTURE}/{VARIANT}".rstrip("/")
PLATFORM_ARGS: Final = {
    "BUILDPLATFORM": PLATFORM,
    "BUILDOS": "linux",
    "BUILDARCH": ARCHITECTURE,
    "BUILDVARIANT": VARIANT,
    "TARGETPLATFORM": PLATFORM,
    "TARGETOS": "linux",
    "TARGETARCH": ARCHITECTURE,
    "TARGETVARIANT": VARIANT,
}
"""The global arguments that BuildKit defines for every Dockerfile."""


def check_platform(text: str) -> None:
    """Raise ValueError unless the value of FROM's --platform is empty or means this machine.

    The value has a form such as `amd64`, `linux`, `linux/amd64` or `linux/arm/v7`.
    """
    if not text or _is_our_architecture(text):
        return
    system, _, rest = text.lower().partition("/")
    architecture, _, variant = rest.partition("/")
    if system != "linux" or not _is_our_architecture(architecture or ARCHITECTURE, variant):
        raise _unsupported(text)


def check_target_platforms(text: str) -> None:
    """Raise ValueError unless the --platform of a build lists only this machine's platform.

    The variant must be the same too, because a Dockerfile can read it in TARGETVARIANT.
    """
    for item in text.split(","):
        if item == "local":
            continue
        check_platform(item)
        match item.split("/", maxsplit=2):
            case [_system, architecture, variant] if normalise(architecture, variant)[1] != VARIANT:
                raise _unsupported(item)


def _unsupported(text: str) -> ValueError:
    return ValueError(f"--platform={text} is not supported; this machine is {PLATFORM}")


def _is_our_architecture(name: str, variant: str = "") -> bool:
    architecture, _variant = normalise(name, variant)
    return architecture == ARCHITECTURE
