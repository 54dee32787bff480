"""The RBAC authorizer, based on the cached roles and bindings."""

from pybernetes.machinery.resource import Resource

from ..core.auth.grants import Access, Verdict
from ..core.auth.rbac import Policy
from ..core.resource import Requester
from ..storage.cache import Caches
from ..storage.feed import Feed
from .authz import Permissions, refresh_caches

GROUP = "rbac.authorization.k8s.io"
KINDS = {
    plural: Resource(GROUP, "v1", kind, plural, namespaced=not kind.startswith("Cluster"))
    for kind, plural in (
        ("ClusterRole", "clusterroles"),
        ("Role", "roles"),
        ("ClusterRoleBinding", "clusterrolebindings"),
        ("RoleBinding", "rolebindings"),
    )
}


class Rbac:
    """The RBAC authorizer."""

    def __init__(self, caches: Caches) -> None:
        self._caches = caches
        self._policy = Policy()
        self._feeds = {plural: Feed(caches, kind, self._wake) for plural, kind in KINDS.items()}
        """The changes in each cache that `_policy` has yet to take in."""
        self._has_changes = True

    async def authorize(self, user: Requester, access: Access) -> Verdict:
        """Return whether a role grants the access.

        Before denying, it waits for the caches to catch up with the store.
        """
        verdict = self.policy.authorize(user, access)
        if verdict is not None:
            return verdict
        if await refresh_caches(self._caches):
            verdict = self.policy.authorize(user, access)
            if verdict is not None:
                return verdict
        # The reason names the roles that the user is bound to, but that do not exist.
        faults = self._policy.faults(user, access.namespace)
        text = faults[0] if len(faults) == 1 else f"[{', '.join(faults)}]"
        return Verdict(allowed=False, reason=f"RBAC: {text}" if faults else "")

    async def refresh(self) -> None:
        """Wait until the caches contain all stored roles and bindings."""
        await refresh_caches(self._caches)

    def rules_for(self, user: Requester, namespace: str) -> Permissions:
        return Permissions(tuple(self.policy.grants(user, namespace)))

    @property
    def policy(self) -> Policy:
        """All roles and bindings currently in the caches."""
        if self._has_changes:
            self._catch_up()
        return self._policy

    def _wake(self) -> None:
        self._has_changes = True

    def _catch_up(self) -> None:
        """Apply the caches' pending changes to `_policy`.

        If a feed is new or has missed changes, the policy is rebuilt: after `resync`, each feed
        delivers all of its objects again.
        """
        self._has_changes = False
        if any(feed.needs_resync for feed in self._feeds.values()):
            self._policy = Policy()
            for feed in self._feeds.values():
                feed.resync()
        for plural, feed in self._feeds.items():
            apply = self._policy.set_role if plural.endswith("roles") else self._policy.set_binding
            for change in feed.take():
                key = (change.entry.namespace, change.entry.name)
                apply(key, None if change.is_gone else change.entry.tree())
