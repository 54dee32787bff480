"""The checks that `pybernetes up` runs. They take a few milliseconds."""

from collections.abc import Iterator

from pybernetes.cluster.spec import ClusterSpec
from pybernetes.machinery.host_restrictions import RESTART


def notes(spec: ClusterSpec) -> Iterator[str]:
    """Yield notes and warnings about the host, for a cluster that has just started."""
    from pybernetes.cluster import host_network, rootless, subordinate_data
    from pybernetes.services.nodeagent.runtime.choice import NO_ENGINE, recorded_runtime

    choice = recorded_runtime(spec.image_store) if spec.runtime == "auto" else None
    if choice and choice.reason != NO_ENGINE.cause:
        yield f"Runtime: {choice.runtime} ({choice.reason})"
    if note := rootless.note(spec):
        yield note
    restrictions = [
        *host_network.firewall_restrictions(spec),
        *host_network.route_restrictions(spec),
    ]
    if lost := subordinate_data.restriction(spec):
        restrictions.append(lost._replace(fix=f"{lost.fix}; then {RESTART}"))
    elif not spec.privileged and spec.images == "always":
        from pybernetes.cluster.host_isolation import namespace_restriction, user_id_restriction

        if (ids := user_id_restriction(spec)) and not namespace_restriction():
            restrictions.append(ids)
    yield from (f"Warning: {each}" for each in restrictions)
