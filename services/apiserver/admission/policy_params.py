"""The author of an admission policy or binding must be allowed to read its params.

A policy can copy its params into a message or an object, which would reveal any Secret. In
Kubernetes this is part of validation. Source: Kubernetes pkg/registry/admissionregistration.
"""

from typing import Final

from pybernetes.machinery import errors
from pybernetes.machinery.resource import Json, Resource

from ..auth.authn import MASTERS
from ..auth.authz import Authorizers
from ..core import trees
from ..core.auth.grants import ALL, Access
from ..core.rules import checks
from ..core.served_resources import ServedResources
from ..storage import paths
from ..writing.admission_chain import Attributes
from .policies import MUTATING, MUTATING_BINDINGS, VALIDATING, VALIDATING_BINDINGS
from .summary import Objects

_POLICY_BY_BINDING: Final = {
    VALIDATING_BINDINGS.plural: VALIDATING,
    MUTATING_BINDINGS.plural: MUTATING,
}
"""Maps the plural of a binding resource to the policy resource that such bindings refer to."""
_PLURALS: Final = (VALIDATING.plural, MUTATING.plural, *_POLICY_BY_BINDING)


class PolicyParamAccess:
    """The admission plugin that checks a policy's `paramKind` and a binding's `paramRef`."""

    name = "PolicyParamAccess"

    def __init__(
        self, caches: Objects, authorizers: Authorizers, resources: ServedResources
    ) -> None:
        self._caches = caches
        self._authorizers = authorizers
        self._resources = resources

    def handles(self, verb: str, resource: Resource, subresource: str) -> bool:
        is_policy = resource.group == VALIDATING.group and resource.plural in _PLURALS
        return is_policy and verb in ("create", "update") and not subresource

    async def validate(self, attributes: Attributes) -> None:
        """Raise Invalid if the write names params that the user may not read."""
        user = attributes.user
        new = attributes.new
        old = attributes.old
        policy_resource = _POLICY_BY_BINDING.get(attributes.resource.plural)
        is_binding = policy_resource is not None
        field = "spec.paramRef" if is_binding else "spec.paramKind"
        if user is None or MASTERS in user.groups or trees.at(new, field) is None:
            return
        if all(trees.at(new, path) == trees.at(old, path) for path in (field, "spec.policyName")):
            return  # the update refers to the same params as before
        params = trees.dict_at(new, field)
        if policy_resource is not None:
            # The kind of the params is in the binding's policy, which may have just been written.
            await self._caches.catch_up()
            key = paths.key(policy_resource, "", trees.text_at(new, "spec.policyName"))
            entry = self._caches.of(policy_resource).get(key)
            policy = entry.tree() if entry else None
            kind = trees.dict_at(policy, "spec.paramKind")
            access = self._read_access(
                kind, trees.text_at(params, "namespace"), trees.text_at(params, "name")
            )
            detail = (
                f'does not have "{access.verb}" permission on the object referenced by paramRef'
            )
        else:
            access = self._read_access(kind=params, namespace=ALL, name=ALL)
            detail = (
                'must have "get" permission on all objects of the referenced paramKind '
                f"(kind={params['kind']}, apiVersion={params['apiVersion']})"
            )
        if not (await self._authorizers.authorize(user, access)).allowed:
            cause = checks.forbidden(field, f"user {user.name} {detail}")
            raise errors.invalid(attributes.resource, attributes.shown_name, [cause])

    def cache_key(self, attributes: Attributes) -> None:
        """Return None, so that the verdict is never cached: every write must be authorized."""

    def _read_access(self, kind: Json, namespace: str, name: str) -> Access:
        """Return the permission that a user needs to read params of this `paramKind`.

        If the server does not serve the kind, the user needs that permission on all resources.
        """
        group, _, version = (kind.get("apiVersion") or f"{ALL}/{ALL}").rpartition("/")
        served = self._resources.by_kind(group, version, trees.text_at(kind, "kind"))
        return Access(
            verb="get" if name else "list",
            group=group,
            version=version,
            resource=served.resource.plural if served else ALL,
            namespace=namespace,
            name=name,
        )
