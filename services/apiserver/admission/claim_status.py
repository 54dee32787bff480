"""Authorizes DRA ResourceClaim status updates, depending on which fields change.

Allocation requires `resourceclaims/binding`, and device status requires `resourceclaims/driver`.
Source: Kubernetes pkg/registry/resource/utils.go.
"""

from pybernetes.machinery import errors
from pybernetes.machinery.json_values import equal
from pybernetes.machinery.resource import Json, Resource
from pybernetes.rules.service_accounts import account_of

from ..auth.authz import Authorizers, denial_error
from ..core import trees
from ..core.auth.grants import Access
from ..core.auth.impersonation import NODE_NAME
from ..core.resource import Requester
from ..core.rules import checks
from ..writing.admission_chain import Attributes


class ResourceClaimStatus:
    """The admission plugin that authorizes ResourceClaim status updates."""

    name = "ResourceClaimStatus"

    def __init__(self, authorizers: Authorizers) -> None:
        self._authorizers = authorizers

    def handles(self, verb: str, resource: Resource, subresource: str) -> bool:
        """Return whether the write updates a ResourceClaim's status."""
        is_claim = (resource.group, resource.plural) == ("resource.k8s.io", "resourceclaims")
        return is_claim and (verb, subresource) == ("update", "status")

    async def validate(self, attributes: Attributes) -> None:
        """Raise Invalid for each change that the user has no permission for."""
        user = attributes.user
        if user is None:
            return
        causes = []
        new = trees.members(attributes.new, "status")
        old = trees.members(attributes.old, "status")
        verb = "patch" if attributes.is_patch else "update"
        is_binding = any(
            not equal(new.get(part), old.get(part)) for part in ("allocation", "reservedFor")
        )
        if is_binding and (denial := await self._refusal(user, _access(verb, "binding"))):
            requirement = f'resource="resourceclaims/binding", verb="{verb}" permission: {denial}'
            detail = f"changing status.allocation or status.reservedFor requires {requirement}"
            causes.append(checks.forbidden("status.allocation", detail))
        # A driver needs one of two special RBAC verbs: `arbitrary-node:` covers any claim, and
        # `associated-node:` only claims whose devices are on the driver's own node.
        verbs = [f"arbitrary-node:{verb}"]
        if _is_on_allocated_node(user, new):
            verbs.insert(0, f"associated-node:{verb}")
        drivers = _changed_drivers(new, old) if new.get("allocation") is not None else []
        for driver in drivers:
            accesses = [
                _access(node_verb, "driver", attributes.namespace, driver) for node_verb in verbs
            ]
            if denial := await self._refusal(user, *accesses):
                requirement = (
                    f'resource="resourceclaims/driver", verb="[{" ".join(verbs)}]" permission'
                )
                detail = f"changing status.devices requires {requirement}: {denial}"
                causes.append(checks.forbidden("status.devices", detail))
        if causes:
            raise errors.invalid(attributes.resource, attributes.shown_name, causes)

    def cache_key(self, attributes: Attributes) -> None:
        """Not cacheable: RBAC permissions can change at any time."""

    async def _refusal(self, user: Requester, *accesses: Access) -> str:
        """Return why the first access is denied; empty if any of them is allowed."""
        first = ""
        for access in accesses:
            verdict = await self._authorizers.authorize(user, access)
            if verdict.allowed:
                return ""
            first = first or denial_error(user, access, verdict.reason).message
        return first


def _access(verb: str, subresource: str, namespace: str = "", name: str = "") -> Access:
    return Access(
        verb=verb,
        group="resource.k8s.io",
        version="v1",
        resource="resourceclaims",
        subresource=subresource,
        namespace=namespace,
        name=name,
    )


def _changed_drivers(new: Json, old: Json) -> list[str]:
    """Return the drivers of the entries of `devices` that were added, changed or removed."""
    after = trees.items(new, "devices")
    before = trees.items(old, "devices")
    changed = (
        device for device in (*after, *before) if device not in after or device not in before
    )
    return sorted({device.get("driver") or "" for device in changed})


def _is_on_allocated_node(user: Requester, status: Json) -> bool:
    """Return whether the user is a service account on the one node that has the devices."""
    # A pod's service account token names the pod's node, in the user's extra attributes.
    nodes = list(dict(user.extra).get(NODE_NAME, ()))
    term = {"matchFields": [{"key": "metadata.name", "operator": "In", "values": nodes}]}
    terms = trees.items(status, "allocation.nodeSelector.nodeSelectorTerms")
    return account_of(user.name) is not None and len(nodes) == 1 and terms == [term]
