"""Default ClusterRoles that gave up their name, because a real add-on creates a role of that name.

A binding to a former name grants the renamed role, unless a role with the former name exists.
Differs: in Kubernetes, such a binding grants nothing until the add-on is installed.
"""

from collections.abc import Mapping
from typing import Final

from pybernetes.machinery.resource import Json

from .. import trees

CURRENT_NAMES: Final[Mapping[str, str]] = {
    # metrics-server and kube-prometheus create the former.
    "system:aggregated-metrics-reader": "system:pybernetes-metrics-reader",
}
"""The current name for each former one."""
FORMER_NAMES: Final[Mapping[str, str]] = {new: old for old, new in CURRENT_NAMES.items()}


def is_leftover(stored: Json, current: Json) -> bool:
    """Return whether a role with a former name is still as an older release has created it.

    `current` is the default role with the current name.
    """
    paths = ("rules", "aggregationRule", "metadata.labels", "metadata.annotations")
    return all(trees.at(stored, path) == trees.at(current, path) for path in paths)
