"""Which release of kind our stand-in for that tool claims to be.

The user can choose it with an environment variable. Each release implies a Kubernetes version: that
of its default node image.
"""

import os
import re

from pybernetes.cluster.spec import ClusterError

VARIABLE = "PYBERNETES_KIND_VERSION"
FOLLOWED = "0.30.0"
"""The release of kind whose arguments are accepted."""
KUBERNETES = {24: 31, 25: 31, 26: 32, 27: 32, 28: 33, 29: 33, 30: 34, 31: 35, 32: 36, 33: 37}
"""The minor version of the default node image, by kind's minor version."""
_RELEASE = re.compile(r"v?(0\.[1-9][0-9]{0,2}\.[0-9]+(-[-+.\w]+)?)")


def requested() -> str:
    """Return the requested release, such as `0.31.0`; empty if none. Raises ClusterError."""
    text = os.environ.get(VARIABLE)
    if not text:
        return ""
    match = _RELEASE.fullmatch(text)
    if match is None:
        raise ClusterError(f"{VARIABLE}: {text!r} is not a release of kind, such as v0.31.0")
    return match[1]


def reported() -> str:
    """Return the release that `kind version` prints. Raises ClusterError."""
    return requested() or FOLLOWED


def nearest_kubernetes(release: str) -> tuple[int, bool]:
    """Return the Kubernetes minor version of a kind release, and whether that release is known.

    An unknown one gets the version of the nearest known release.
    """
    minor = int(release.split(".")[1])
    nearest = min(max(minor, min(KUBERNETES)), max(KUBERNETES))
    return KUBERNETES[nearest], nearest == minor
