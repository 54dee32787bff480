"""The quick checks of the host whose results `pybernetes up` prints. They take milliseconds.

Imports are local, so that a start loads only the checks that it needs.
"""

from collections.abc import Iterator

from pybernetes.cluster.spec import ClusterSpec
from pybernetes.machinery.host_restrictions import RESTART, WITHOUT_PRIVILEGES, Restriction


def notes(spec: ClusterSpec, *, for_pytest: bool = False) -> Iterator[str]:
    """Yield notes and warnings about the host, for a cluster that has just started."""
    from pybernetes.cluster import host_network, subordinate_data
    from pybernetes.services.nodeagent.runtime.choice import NO_ENGINE, recorded_runtime

    choice = recorded_runtime(spec.image_store) if spec.runtime == "auto" else None
    # Say which runtime was detected, unless the reason is simply that the host has no Docker.
    if choice and choice.reason != NO_ENGINE.cause:
        yield f"Runtime: {choice.runtime} ({choice.reason})"
    yield from pod_notes(spec, for_pytest=for_pytest)
    restrictions = [
        *host_network.firewall_restrictions(spec),
        *host_network.route_restrictions(spec),
    ]
    # A rootless cluster keeps the owners of files with the user's subordinate IDs (/etc/subuid).
    if ownership_restriction := subordinate_data.restriction(spec):
        restrictions.append(
            ownership_restriction._replace(fix=f"{ownership_restriction.fix}; then {RESTART}")
        )
    restrictions += file_system_restrictions(spec)
    yield from (f"Warning: {restriction}" for restriction in restrictions)


def pod_notes(spec: ClusterSpec, *, for_pytest: bool = False) -> list[str]:
    """Return what the pods of a running cluster lack on this host."""
    from . import limits

    # That pods cannot start at all matters more than their limits.
    warning = _start_warning(spec)
    return [warning] if warning else limits.limits(spec, for_pytest=for_pytest)


def file_system_restrictions(spec: ClusterSpec) -> list[Restriction]:
    """Return what fails on the file systems of a cluster's data directory and image store."""
    if spec.runtime == "fake":  # also the only runtime without Linux
        return []
    from pybernetes.cluster import file_systems

    return [problem.restriction for problem in file_systems.cluster_problems(spec)]


def _start_warning(spec: ClusterSpec) -> str:
    """Return a warning if the host allows neither namespaces nor ptrace, which emulates them."""
    if spec.privileged or not spec.nodes or spec.runtime == "fake":
        return ""
    from pybernetes.linux import rootless_network

    if spec.has_rootless_network and not rootless_network.failure(spec.run):
        return ""
    from pybernetes.cluster.host_isolation import with_restart
    from pybernetes.engine.host import restrictions

    forbidden = restrictions.restriction(network=False)
    if forbidden is None or restrictions.can_trace():
        return ""
    effect = (
        "No pod can start" if spec.images == "always" else "Pods with an image or a volume wait"
    )
    restriction = with_restart(forbidden, spec)
    return f"Warning: {effect}: ptrace is not allowed, and {restriction}\n{WITHOUT_PRIVILEGES}."
