"""The quick checks of the host whose results `pybernetes up` prints. They take milliseconds.

Imports are local, so that a start loads only the checks that it needs.
"""

from collections.abc import Iterator

from pybernetes.cluster.spec import ClusterSpec
from pybernetes.machinery.host_restrictions import RESTART, WITHOUT_PRIVILEGES, Restriction


def notes(spec: ClusterSpec) -> Iterator[str]:
    """Yield notes and warnings about the host, for a cluster that has just started."""
    from pybernetes.cluster import host_network, subordinate_data
    from pybernetes.services.nodeagent.runtime.choice import NO_ENGINE, recorded_runtime

    choice = recorded_runtime(spec.image_store) if spec.runtime == "auto" else None
    # Say which runtime was detected, unless the reason is simply that the host has no Docker.
    if choice and choice.reason != NO_ENGINE.cause:
        yield f"Runtime: {choice.runtime} ({choice.reason})"
    yield from pod_notes(spec)
    restrictions = [
        *host_network.firewall_restrictions(spec),
        *host_network.route_restrictions(spec),
    ]
    # A rootless cluster keeps the owners of files with the user's subordinate IDs (/etc/subuid).
    if ownership_restriction := subordinate_data.restriction(spec):
        restrictions.append(
            ownership_restriction._replace(fix=f"{ownership_restriction.fix}; then {RESTART}")
        )
    elif not spec.privileged and spec.images == "always" and not spec.strict:
        from pybernetes.cluster.host_isolation import namespace_restriction, user_id_restriction

        missing_ids = user_id_restriction(spec)
        if missing_ids and not namespace_restriction():
            restrictions.append(missing_ids)
    restrictions += file_system_restrictions(spec)
    yield from (f"Warning: {restriction}" for restriction in restrictions)


def pod_notes(spec: ClusterSpec) -> list[str]:
    """Return what the pods of a running cluster lack on this host."""
    note = rootless_note(spec)
    # A warning says that pods cannot start at all, which matters more than their limits.
    if spec.strict and not note.startswith("Warning:"):
        from . import strict

        return strict.limits(spec)
    return [note] if note else []


def file_system_restrictions(spec: ClusterSpec) -> list[Restriction]:
    """Return what fails on the file systems of a cluster's data directory and image store."""
    if spec.runtime == "fake":  # also the only runtime without Linux
        return []
    from pybernetes.cluster import file_systems

    return [problem.restriction for problem in file_systems.cluster_problems(spec)]


def rootless_note(spec: ClusterSpec) -> str:
    """Return a note on the limitations of a rootless cluster's pods; empty if there are none."""
    if spec.privileged or not spec.nodes or spec.runtime == "fake":
        return ""
    from pybernetes.linux import rootless_network

    host_network_effect = "share the host's network and have no cluster DNS"
    network_failure = rootless_network.failure(spec.run)
    shares_host_network = bool(network_failure) or not spec.has_rootless_network
    if shares_host_network:
        from pybernetes.cluster.host_isolation import restart_restriction, with_restart
        from pybernetes.engine.host import restrictions

        # If the host forbids namespaces, say so, with a fix that also restarts the cluster.
        if restriction := restrictions.restriction(network=False):
            restriction = with_restart(restriction, spec)
            return _note_without_namespaces(spec, restriction, can_trace=restrictions.can_trace())
        # The host allows namespaces, but the cluster may have started before it did.
        if restriction := restart_restriction(spec):
            return f"Pods have no isolation, because {restriction}"
    if network_failure:
        return f"Pods {host_network_effect}: {network_failure}"
    effects = [f"pods {host_network_effect}"] if shares_host_network else []
    if spec.images == "auto":
        effects.append("a container's `command` may run on the host's files")
    return f"Without --full, {', and '.join(effects)}." if effects else ""


def _note_without_namespaces(
    spec: ClusterSpec, restriction: Restriction, *, can_trace: bool
) -> str:
    """Return the note for a host that forbids namespaces.

    `can_trace` says whether the host allows ptrace, with which containers can be emulated.
    """
    if can_trace:
        lacks = "isolation, resource limits or NetworkPolicies"
        if not spec.has_rootless_network:
            lacks += " (without --full, also no ports of their own or cluster DNS)"
        return f"Pods have no {lacks}, because {restriction}"
    effect = (
        "No pod can start" if spec.images == "always" else "Pods with an image or a volume wait"
    )
    return f"Warning: {effect}: ptrace is not allowed, and {restriction}\n{WITHOUT_PRIVILEGES}."
