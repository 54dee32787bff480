"""Predicts the Node that an agent will register, for the node autoscaler."""

import platform

from pybernetes.api.core_v1 import Node
from pybernetes.machinery.resource import Json

from ..config import Config
from ..core.node.registration import Registration, labels, taints


def template(config: Config, like: Node, name: str) -> Json:
    """Return a new Node with the allocatable resources of the existing node `like`.

    Labels and taints come from the flags. Those that users added to `like` are left out, and so are
    its extended resources.
    """
    tree = Registration(
        name=name,
        architecture=platform.machine(),
        pod_cidr="",
        labels=labels(config.node_labels),
        taints=taints(config.register_with_taints),
        annotations={},
    ).tree()
    # Only extended resources have a slash in their name, as in `example.com/gpu`.
    allocatable = {key: value for key, value in like.status.allocatable.items() if "/" not in key}
    features = like.status.declared_features
    return {**tree, "status": {"allocatable": allocatable, "declaredFeatures": [*features]}}
