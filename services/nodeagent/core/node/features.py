"""The node features that depend on the emulated Kubernetes release and its feature gates. Pure."""

from msgspec.structs import replace

from pybernetes.api.core_v1 import Container, Pod
from pybernetes.machinery.releases import Release
from pybernetes.rules.declared_features import GATE, INIT_RESIZE, POD_RESIZE, RESTART_ALL


def node_features(release: Release, *, streams: bool = True) -> tuple[str, ...] | None:
    """Return `status.declaredFeatures`; None if the release has no such field.

    `streams` is whether the node serves exec, attach and port-forward.
    """
    if release.disables(GATE):  # the gate NodeDeclaredFeatures
        return None
    # Each feature needs all of its gates, usually including the gate of its own name.
    required = {"ExtendWebSocketsToKubelet": ["1.36"]} if streams else {}
    required[POD_RESIZE] = [POD_RESIZE, "PodLevelResources"]
    required[INIT_RESIZE] = [INIT_RESIZE]
    required[RESTART_ALL] = [RESTART_ALL, "ContainerRestartRules"]
    return tuple(name for name, needs in required.items() if not any(map(release.disables, needs)))


def as_supported(pod: Pod, release: Release) -> Pod:
    """Return a pod without the restart settings of containers, if their gate is off.

    A static pod can have them, and so can a pod that was created while the gate was on.
    """
    if not release.disables("ContainerRestartRules"):
        return pod

    def without_restart_rules(container: Container, *, is_init: bool = False) -> Container:
        # A sidecar keeps its `Always`, which does not depend on this gate.
        policy = "Always" if is_init and container.restart_policy == "Always" else None
        return replace(container, restart_policy=policy, restart_policy_rules=())

    init = tuple(
        without_restart_rules(container, is_init=True) for container in pod.spec.init_containers
    )
    containers = tuple(map(without_restart_rules, pod.spec.containers))
    return replace(pod, spec=replace(pod.spec, init_containers=init, containers=containers))
