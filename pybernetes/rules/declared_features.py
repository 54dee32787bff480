"""The features in a Node's `status.declaredFeatures`, and which of them a pod requires.

The parameters `spec`, `old` and `new` are `PodSpec`s. Alpha features are left out, since no pod can
use them.

Source: k8s.io/component-helpers/nodedeclaredfeatures.
"""

from typing import Any, Final

from pybernetes.machinery import quantity

GATE: Final = "NodeDeclaredFeatures"
RESTART_ALL: Final = "RestartAllContainersOnContainerExits"
POD_RESIZE: Final = "InPlacePodLevelResourcesVerticalScaling"
INIT_RESIZE: Final = "InPlacePodVerticalScalingInitContainers"
RESTART_ALL_ACTION: Final = "RestartAllContainers"
"""The action of a restart rule that needs the feature RESTART_ALL."""


def required_by(spec: Any) -> tuple[str, ...]:
    """Return the features that a node must declare to run a pod."""
    return (RESTART_ALL,) if can_restart_all(spec) else ()


def can_restart_all(spec: Any) -> bool:
    """Return whether any container of a pod has a RestartAllContainers rule."""
    for container in (*spec.init_containers, *spec.containers):
        for rule in container.restart_policy_rules:
            if rule.action == RESTART_ALL_ACTION:
                return True
    return False


def required_by_update(old: Any, new: Any) -> tuple[str, ...]:
    """Return the features, sorted, that a pod's node must declare for a change of its spec."""
    required = [] if _are_resources_equal(old.resources, new.resources) else [POD_RESIZE]
    # Resizing an init container needs a feature, unless it is a sidecar (restartPolicy Always).
    if any(
        before.restart_policy != "Always"
        and not _are_resources_equal(before.resources, after.resources)
        for before, after in zip(old.init_containers, new.init_containers, strict=False)
    ):
        required.append(INIT_RESIZE)
    return tuple(required)


def _are_resources_equal(resources: Any, other: Any) -> bool:
    if resources is None or other is None:
        return resources is other
    return (
        quantity.are_equal(resources.requests, other.requests)
        and quantity.are_equal(resources.limits, other.limits)
        and resources.claims == other.claims
    )
