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
        new_status = trees.dict_at(attributes.new, "status")
        old_status = trees.dict_at(attributes.old, "status")
        verb = "patch" if attributes.is_patch else "update"
        changes_binding = any(
            not equal(new_status.get(part), old_status.get(part))
            for part in ("allocation", "reservedFor")
        )
        if changes_binding and (denial := await self._denial(user, _claim_access(verb, "binding"))):
            requirement = f'resource="resourceclaims/binding", verb="{verb}" permission: {denial}'
            detail = f"changing status.allocation or status.reservedFor requires {requirement}"
            causes.append(checks.forbidden("status.allocation", detail))
        # A driver needs one of two special RBAC verbs: `arbitrary-node:` covers any claim, and
        # `associated-node:` only claims whose devices are on the driver's own node.
        driver_verbs = [f"arbitrary-node:{verb}"]
        if _is_on_allocated_node(user, new_status):
            driver_verbs.insert(0, f"associated-node:{verb}")
        drivers = (
            _changed_drivers(new_status, old_status)
            if new_status.get("allocation") is not None
            else []
        )
        for driver in drivers:
            accesses = [
                _claim_access(driver_verb, "driver", attributes.namespace, driver)
                for driver_verb in driver_verbs
            ]
            if denial := await self._denial(user, *accesses):
                verbs_text = " ".join(driver_verbs)
                requirement = f'resource="resourceclaims/driver", verb="[{verbs_text}]" permission'
                detail = f"changing status.devices requires {requirement}: {denial}"
                causes.append(checks.forbidden("status.devices", detail))
        if causes:
            raise errors.invalid(attributes.resource, attributes.shown_name, causes)

    def cache_key(self, attributes: Attributes) -> None:
        """Not cacheable: RBAC permissions can change at any time."""

    async def _denial(self, user: Requester, *accesses: Access) -> str:
        """Return why the first access is denied; empty if any of them is allowed."""
        first_denial = ""
        for access in accesses:
            verdict = await self._authorizers.authorize(user, access)
            if verdict.allowed:
                return ""
            first_denial = first_denial or denial_error(user, access, verdict.reason).message
        return first_denial


def _claim_access(verb: str, subresource: str, namespace: str = "", name: str = "") -> Access:
    return Access(
        verb=verb,
        group="resource.k8s.io",
        version="v1",
        resource="resourceclaims",
        subresource=subresource,
        namespace=namespace,
        name=name,
    )


def _changed_drivers(new_status: Json, old_status: Json) -> list[str]:
    """Return the drivers of the entries of `devices` that were added, changed or removed."""
    new_devices = trees.list_at(new_status, "devices")
    old_devices = trees.list_at(old_status, "devices")
    changed = (
        device
        for device in (*new_devices, *old_devices)
        if device not in new_devices or device not in old_devices
    )
    return sorted({device.get("driver") or "" for device in changed})


def _is_on_allocated_node(user: Requester, status: Json) -> bool:
    """Return whether the user is a service account on the one node that has the devices."""
    # A pod's service account token names the pod's node, in the user's extra attributes.
    nodes = list(dict(user.extra).get(NODE_NAME, ()))
    term = {"matchFields": [{"key": "metadata.name", "operator": "In", "values": nodes}]}
    terms = trees.list_at(status, "allocation.nodeSelector.nodeSelectorTerms")
    return account_of(user.name) is not None and len(nodes) == 1 and terms == [term]
