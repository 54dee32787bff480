"""Finds the fields with which an object relies on gaps (`contracts/gaps.py`).

The API server and the node agents apply these rules to the same JSON. What depends on a container's
image is decided by the process runtime, in its `gaps.py`.
"""

from collections.abc import Iterator
from typing import Final

from pybernetes.contracts.gaps import Gap, Reliance
from pybernetes.machinery.resource import Json

KERNEL_CAPABILITIES: Final = ("ALL", "NET_ADMIN", "SYS_ADMIN")
"""The capabilities that containers add in order to change their namespaces."""
_CONTAINER_LISTS: Final = ("initContainers", "containers")
"""An ephemeral container is left out, so that debugging a pod cannot get that pod refused."""
_SOURCES_WITH_MODES: Final = ("secret", "configMap", "downwardAPI", "projected")
_READ_AND_EXECUTE: Final = 0o5


def of_network_policy(_policy: Json) -> Iterator[Reliance]:
    """Yield what a NetworkPolicy relies on."""
    yield Reliance(Gap.NETWORK_POLICY, "a NetworkPolicy")


def of_service(service: Json) -> Iterator[Reliance]:
    """Yield what a Service relies on. One without a ClusterIP is only a DNS name."""
    spec = service.get("spec") or {}
    if spec.get("type") == "ExternalName" or spec.get("clusterIP") == "None":
        return
    for index, port in enumerate(spec.get("ports") or ()):
        if port.get("protocol") == "SCTP":
            yield Reliance(Gap.SCTP, f"spec.ports[{index}].protocol")
    is_single_stack = spec.get("ipFamilyPolicy") in (None, "SingleStack")
    if is_single_stack and spec.get("ipFamilies") == ["IPv6"]:
        yield Reliance(Gap.IPV6, "spec.ipFamilies")


def of_pod_spec(spec: Json) -> Iterator[Reliance]:
    """Yield what a pod or a pod template relies on."""
    pod_context = spec.get("securityContext") or {}
    if pod_context.get("fsGroup") is not None:
        yield Reliance(Gap.USER_IDS, "securityContext.fsGroup")
    if pod_context.get("supplementalGroups"):
        yield Reliance(Gap.USER_IDS, "securityContext.supplementalGroups")
    containers = [container for key in _CONTAINER_LISTS for container in spec.get(key) or ()]
    if _has_concurrent_containers(spec):
        if spec.get("shareProcessNamespace"):
            yield Reliance(Gap.PROCESS_NAMESPACE, "shareProcessNamespace")
        if "memory" in _limits(spec):
            yield Reliance(Gap.POD_MEMORY_LIMIT, "resources.limits.memory")
    for container in containers:
        for gap, field in _of_container(spec, container):
            yield Reliance(gap, f"{field} of container {container.get('name')}")
    yield from _of_volumes(spec, containers)


def _has_concurrent_containers(spec: Json) -> bool:
    init_policies = [init.get("restartPolicy") for init in spec.get("initContainers") or ()]
    return len(spec.get("containers") or ()) > 1 or "Always" in init_policies


def _of_container(spec: Json, container: Json) -> Iterator[Reliance]:
    context = container.get("securityContext") or {}
    for name in (context.get("capabilities") or {}).get("add") or ():
        if name in KERNEL_CAPABILITIES:
            yield Reliance(Gap.CAPABILITIES, f"the capability {name}")
    if "ephemeral-storage" in _limits(container) and not context.get("readOnlyRootFilesystem"):
        yield Reliance(Gap.EPHEMERAL_STORAGE, "the ephemeral-storage limit")
    if not spec.get("hostNetwork"):
        for port in container.get("ports") or ():
            if port.get("hostPort") and port.get("protocol") == "SCTP":
                yield Reliance(Gap.SCTP, f"hostPort {port['hostPort']}")


def _of_volumes(spec: Json, containers: list[Json]) -> Iterator[Reliance]:
    """Yield each volume in which a container could use files that belong to another user."""
    users_by_volume: dict[str, set[int | None]] = {}
    mounted_by_non_root = set()
    for container in containers:
        user = _security_setting(spec, container, "runAsUser")
        is_non_root = user or _security_setting(spec, container, "runAsNonRoot")
        for mount in container.get("volumeMounts") or ():
            users_by_volume.setdefault(mount.get("name"), set()).add(user)
            if is_non_root:
                mounted_by_non_root.add(mount.get("name"))
    for volume in spec.get("volumes") or ():
        name = volume.get("name")
        if name not in mounted_by_non_root:
            continue
        source = next((volume[key] for key in _SOURCES_WITH_MODES if key in volume), None)
        if source is None:  # the containers write its files
            if len(users_by_volume[name]) > 1:
                yield Reliance(Gap.USER_IDS, f"volume {name}, which several users share,")
        elif any(map(_favours_owner, _modes_in(source))):
            yield Reliance(Gap.USER_IDS, f"the file mode of volume {name}")


def _limits(pod_spec_or_container: Json) -> Json:
    return (pod_spec_or_container.get("resources") or {}).get("limits") or {}


def _security_setting(spec: Json, container: Json, field: str) -> int | None:
    """Return a field of the container's security context, or else of the pod's."""
    value: int | None = (container.get("securityContext") or {}).get(field)
    return (spec.get("securityContext") or {}).get(field) if value is None else value


def _modes_in(tree: object) -> Iterator[int]:
    """Yield the `defaultMode` of a volume's source, and the `mode` of each of its items."""
    if isinstance(tree, list | tuple):
        for item in tree:
            yield from _modes_in(item)
    elif isinstance(tree, dict):
        for key, value in tree.items():
            if key in ("defaultMode", "mode") and value is not None:
                yield value
            else:
                yield from _modes_in(value)


def _favours_owner(mode: int) -> bool:
    """Return whether a file's owner may read or execute it, and other users may not."""
    owner_bits = mode >> 6
    return bool(owner_bits & ~mode & _READ_AND_EXECUTE)
