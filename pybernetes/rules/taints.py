"""Matches a pod's tolerations against taints.

Source: Kubernetes staging/src/k8s.io/api/core/v1/toleration.go.
"""

from collections.abc import Iterable
from typing import Protocol


class Taint(Protocol):
    """A node taint."""

    @property
    def key(self) -> str: ...
    @property
    def value(self) -> str: ...
    @property
    def effect(self) -> str: ...


class Toleration(Taint, Protocol):
    """A pod's toleration of taints."""

    @property
    def operator(self) -> str: ...


def tolerates(tolerations: Iterable[Toleration], taint: Taint) -> bool:
    """Whether any of the tolerations covers the taint."""
    return any(covers(toleration, taint) for toleration in tolerations)


def covers(toleration: Toleration, taint: Taint) -> bool:
    """Whether a toleration covers a taint. Kubernetes: `ToleratesTaint`."""
    if toleration.effect and toleration.effect != taint.effect:
        return False
    if toleration.key and toleration.key != taint.key:
        return False
    match toleration.operator:
        case "" | "Equal":
            return bool(toleration.key) and toleration.value == taint.value
        case "Exists":
            return True
        case _:
            return False
