"""The ServiceAccount admission plugin: assigns a pod's ServiceAccount and mounts its token."""

import asyncio

from pybernetes.machinery import well_known
from pybernetes.machinery.resource import Json, Resource

from ..core import trees
from ..core.resources import account_volumes
from ..core.watching.selection import Selection
from ..storage import paths
from ..storage.cache import Caches
from ..writing.admission_chain import Attributes

ACCOUNTS = Resource("", "v1", "ServiceAccount", "serviceaccounts", namespaced=True)
DEFAULT = "default"
DEFAULT_WAIT_S = 1.5
"""How long a pod in a new namespace waits for the controller to create `default`."""


class ServiceAccount:
    name = "ServiceAccount"

    def __init__(self, caches: Caches) -> None:
        self._caches = caches

    def handles(self, verb: str, resource: Resource, subresource: str) -> bool:
        return (verb, resource.group, resource.plural, subresource) == ("create", "", "pods", "")

    async def admit(self, attributes: Attributes) -> None:
        """Apply the ServiceAccount to the pod. Raises Forbidden if it does not exist."""
        pod = attributes.new
        assert pod is not None
        if well_known.MIRROR_POD in trees.annotations_of(pod):
            return
        spec = trees.ensure(pod, "spec")
        name = _name(spec)
        spec["serviceAccountName"] = spec["serviceAccount"] = name
        account = await self._account(attributes.namespace, name)
        if account is None:
            raise attributes.forbidden(
                f"error looking up service account {attributes.namespace}/{name}: "
                f'serviceaccount "{name}" not found',
            )
        account_volumes.complete(pod, account)

    def basis(self, attributes: Attributes) -> int | None:
        """Return the ServiceAccount's revision. The pod has not been validated yet."""
        key = paths.key(
            ACCOUNTS, attributes.namespace, _name(trees.members(attributes.new, "spec"))
        )
        entry = self._caches.of(ACCOUNTS).get(key)
        return entry.revision if entry is not None else None

    async def _account(self, namespace: str, name: str) -> Json | None:
        cache, key = self._caches.of(ACCOUNTS), paths.key(ACCOUNTS, namespace, name)
        entry = cache.get(key)
        if entry is None:
            await self._caches.fresh()
            entry = cache.get(key)
        if entry is None and name == DEFAULT:
            changed = asyncio.Event()
            watcher = cache.watch(Selection(namespace, name), cache.revision, changed.set)
            try:
                async with asyncio.timeout(DEFAULT_WAIT_S):
                    await changed.wait()
            except TimeoutError:
                return None
            finally:
                cache.unwatch(watcher)
            entry = cache.get(key)
        return entry.tree() if entry is not None else None


def _name(spec: Json) -> str:
    return str(spec.get("serviceAccountName") or spec.get("serviceAccount") or DEFAULT)
