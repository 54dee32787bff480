"""RBAC escalation prevention: a user must hold a permission, or `escalate` or `bind`, to grant it.

In Kubernetes this is part of the role storage, not a plugin. Source: Kubernetes
pkg/registry/rbac/*/policybased, pkg/registry/rbac/escalation_check.go.
"""

from pybernetes.machinery import errors
from pybernetes.machinery.errors import ApiError
from pybernetes.machinery.resource import Json, Resource

from ..auth.authn import MASTERS
from ..auth.authz import Authorizers
from ..auth.rbac import GROUP, KINDS, Rbac
from ..core import trees
from ..core.auth import escalation, grants
from ..core.auth.grants import ALL, Access, Grant, PathGrant, ResourceGrant
from ..core.resource import Requester
from ..writing.admission_chain import Attributes

_CLUSTER_ADMIN_GRANTS = (
    ResourceGrant(verbs=(ALL,), groups=(ALL,), resources=(ALL,)),
    PathGrant(verbs=(ALL,), paths=(ALL,)),
)
"""A grant is the parsed form of an RBAC rule."""
_GC_FIELDS = ("ownerReferences", "finalizers", "managedFields", "resourceVersion")
"""Metadata fields changed by garbage collection, or as a side effect of any update."""


class RoleEscalation:
    name = "RoleEscalation"

    def __init__(self, authorizers: Authorizers, rbac: Rbac) -> None:
        self._authorizers = authorizers
        self._rbac = rbac

    def handles(self, verb: str, resource: Resource, subresource: str) -> bool:
        return resource.group == GROUP and verb in ("create", "update") and not subresource

    async def validate(self, attributes: Attributes) -> None:
        """Raise Forbidden if the write grants permissions that the user does not hold."""
        user = attributes.user
        new = attributes.new
        old = attributes.old
        if user is None or new is None or MASTERS in user.groups:
            return
        if old is not None and only_gc_fields_changed(new, old):
            return
        is_binding = "roleRef" in new
        access = _bind_access(attributes, new) if is_binding else _escalate_access(attributes)
        if (await self._authorizers.authorize(user, access)).allowed:
            return
        denial = self._escalation_error(user, attributes, new, old)
        if denial is not None:
            await self._rbac.refresh()  # the role, or the user's own binding, may be new
            denial = self._escalation_error(user, attributes, new, old)
        if denial is not None:
            raise denial

    def cache_key(self, attributes: Attributes) -> None:
        """Not cacheable: every write is checked."""

    def _escalation_error(
        self, user: Requester, attributes: Attributes, new: Json, old: Json | None
    ) -> ApiError | None:
        """Return the error if the user lacks a permission that the object grants; else None."""
        policy = self._rbac.policy
        if role_ref := new.get("roleRef"):
            is_namespaced_role = role_ref["kind"] == "Role"
            role = (attributes.namespace if is_namespaced_role else "", role_ref["name"])
            requested = policy.grants_of(role)
            if requested is None:
                resource = KINDS["roles" if is_namespaced_role else "clusterroles"]
                return errors.not_found(resource, role_ref["name"])
        else:
            requested = tuple(grants.of_rules(new.get("rules") or ()))
        held_grants = list(policy.grants(user, attributes.namespace))
        if missing := _uncovered(held_grants, requested):
            reason = escalation.refusal(user.name, user.groups, missing)
            return errors.forbidden(attributes.resource, attributes.name, reason)
        has_aggregation_rule = any(
            trees.list_at(tree, "aggregationRule.clusterRoleSelectors") for tree in (new, old)
        )
        if has_aggregation_rule and _uncovered(held_grants, _CLUSTER_ADMIN_GRANTS):
            reason = "must have cluster-admin privileges to use the aggregationRule"
            return errors.forbidden(attributes.resource, attributes.name, reason)
        return None


def _uncovered(held_grants: list[Grant], requested: tuple[Grant, ...]) -> list[Grant]:
    """Return the requested permissions that the user does not hold."""
    return list(escalation.uncovered(held_grants, requested))


def _escalate_access(attributes: Attributes) -> Access:
    return Access(
        verb="escalate",
        group=GROUP,
        resource=attributes.resource.plural,
        namespace=attributes.namespace,
        name="" if attributes.verb == "create" else attributes.name,
    )


def _bind_access(attributes: Attributes, new: Json) -> Access:
    role_ref = new["roleRef"]
    return Access(
        verb="bind",
        group=role_ref["apiGroup"],
        resource="roles" if role_ref["kind"] == "Role" else "clusterroles",
        namespace=attributes.namespace,
        name=role_ref["name"],
    )


def only_gc_fields_changed(new: Json, old: Json) -> bool:
    """Return whether only garbage collection fields changed."""
    new_rest = {**new, "metadata": trees.without(new["metadata"], *_GC_FIELDS)}
    old_rest = {**old, "metadata": trees.without(old["metadata"], *_GC_FIELDS)}
    return new_rest == old_rest
