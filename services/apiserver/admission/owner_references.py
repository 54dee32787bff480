"""OwnerReferencesPermissionEnforcement: setting an owner reference requires permission.

Changing an object's ownerReferences requires permission to delete it. Setting blockOwnerDeletion
requires permission to update the owner's finalizers.

Source: Kubernetes plugin/pkg/admission/gc.
"""

from pybernetes.machinery.resource import Json, Resource

from ..auth.authz import Authorizers
from ..core import trees
from ..core.auth.grants import ALL, Access
from ..core.served_resources import ServedResources
from ..writing.admission_chain import Attributes

_OWNER_REFERENCES = "metadata.ownerReferences"
_BLOCK_DELETION_DENIED = (
    "cannot set blockOwnerDeletion if an ownerReference refers to a resource you can't set"
)


class OwnerReferencesPermissionEnforcement:
    name = "OwnerReferencesPermissionEnforcement"

    def __init__(self, authorizers: Authorizers, resources: ServedResources) -> None:
        self._authorizers = authorizers
        self._resources = resources

    def handles(self, verb: str, resource: Resource, subresource: str) -> bool:
        """Match creates and updates, except of pods/status, which cannot change ownerReferences."""
        target = (resource.group, resource.plural, subresource)
        return verb in ("create", "update") and target != ("", "pods", "status")

    async def validate(self, attributes: Attributes) -> None:
        """Raise Forbidden for ownerReferences that the user may not set."""
        user = attributes.user
        owners = trees.list_at(attributes.new, _OWNER_REFERENCES)
        old_owners = trees.list_at(attributes.old, _OWNER_REFERENCES)
        if user is None or owners == old_owners:
            return
        resource = attributes.resource
        if attributes.verb != "create":
            access = Access(
                verb="delete",
                group=resource.group,
                version=resource.version,
                resource=resource.plural,
                subresource=attributes.subresource,
                namespace=attributes.namespace,
                name=attributes.name,
            )
            verdict = await self._authorizers.authorize(user, access)
            if not verdict.allowed:
                reason = "cannot set an ownerRef on a resource you can't delete"
                # Kubernetes' message ends with the authorizer's error, which Go prints as <nil>.
                raise attributes.forbidden(f"{reason}: {verdict.reason}, <nil>")
        already_blocked = {
            owner.get("uid") for owner in old_owners if owner.get("blockOwnerDeletion")
        }
        newly_blocked = [
            owner
            for owner in owners
            if owner.get("blockOwnerDeletion") and owner.get("uid") not in already_blocked
        ]
        if not newly_blocked:
            return
        # A user who may update all finalizers needs no check for each owner.
        all_finalizers = Access(
            verb="update", group=ALL, resource=ALL, subresource="finalizers", name=ALL
        )
        if (await self._authorizers.authorize(user, all_finalizers)).allowed:
            return
        for owner in newly_blocked:
            verdict = await self._authorizers.authorize(
                user, self._finalizers_access(owner, attributes)
            )
            if not verdict.allowed:
                raise attributes.forbidden(
                    f"{_BLOCK_DELETION_DENIED} finalizers on: {verdict.reason}, <nil>"
                )

    def cache_key(self, attributes: Attributes) -> str | None:
        """Return None, which forbids caching the verdict, if the object has ownerReferences.

        Otherwise the verdict does not depend on the user, so the key is a constant.
        """
        return None if trees.list_at(attributes.new, _OWNER_REFERENCES) else ""

    def _finalizers_access(self, owner: Json, attributes: Attributes) -> Access:
        """Return the access required to set blockOwnerDeletion on an owner."""
        group, _, version = owner["apiVersion"].rpartition("/")
        owner_type = self._resources.by_kind(group, version, owner["kind"])
        if owner_type is None:
            kind = f'no matches for kind "{owner["kind"]}" in version "{owner["apiVersion"]}"'
            raise attributes.forbidden(
                "cannot set blockOwnerDeletion in this case because cannot find RESTMapping for "
                f"APIVersion {owner['apiVersion']} Kind {owner['kind']}: {kind}",
            )
        resource = owner_type.resource
        return Access(
            verb="update",
            group=resource.group,
            version=resource.version,
            resource=resource.plural,
            subresource="finalizers",
            namespace=attributes.namespace if resource.namespaced else "",
            name=owner["name"],
        )
