"""The order in which clients prefer the versions of an API group.

Source: Kubernetes staging/src/k8s.io/apimachinery/pkg/version/helpers.go.
"""

import re
from typing import Final

_STABILITY: Final = (None, "beta", "alpha")
_NAME: Final = re.compile(r"v([0-9]+)(?:(alpha|beta)([0-9]+))?")


def rank(version: str) -> tuple[int, int, int, str]:
    """Return a key that sorts the preferred version first: v2, v1, v2beta1, v1alpha1, bar, foo."""
    match = _NAME.fullmatch(version)
    if match is None:
        return len(_STABILITY), 0, 0, version
    major, stability, minor = match.groups()
    return _STABILITY.index(stability), -int(major), -int(minor or 0), version
