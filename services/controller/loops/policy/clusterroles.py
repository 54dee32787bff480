"""The ClusterRole aggregation controller."""

from pybernetes.api.rbac_v1 import ClusterRole

from ...config import Config
from ...core.policy import clusterroles
from ..parts import ControllerContext, Loop


def aggregated_roles(context: ControllerContext, _: Config) -> Loop:
    """Sync aggregated ClusterRoles; there are few, so each reconcile scans every ClusterRole."""
    roles = context.caches.of(ClusterRole)
    # An index with the single key "" is the set of the roles that have an aggregationRule.
    roles.add_index("aggregated", lambda role: ("",) if role.aggregation_rule else ())

    async def observe(name: str) -> clusterroles.Observed | None:
        role = roles.get("", name)
        return None if role is None else clusterroles.Observed(role, tuple(roles.list()))

    def aggregated() -> list[str]:
        return [role.metadata.name for role in roles.by_index("aggregated", "")]

    controller = context.controller(
        "clusterrole-aggregation",
        observe=observe,
        reconcile=clusterroles.reconcile,
        keys=aggregated,
        needs=(roles,),
    )

    def role_changed(old: ClusterRole | None, new: ClusterRole | None) -> None:
        for name in aggregated():
            controller.queue.add(name)

    roles.add_handler(role_changed)
    return controller
