"""The ServiceAccount admission plugin: assigns a pod's ServiceAccount and mounts its token.

It also limits the Secrets that the pod may use, if the ServiceAccount asks for that.
"""

import asyncio

from pybernetes.machinery import well_known
from pybernetes.machinery.resource import Json, Resource

from ..core import trees
from ..core.admission import mountable_secrets
from ..core.resources import account_volumes
from ..core.watching.selection import Selection
from ..storage import paths
from ..writing.admission_chain import Attributes
from .summary import Objects

ACCOUNTS = Resource("", "v1", "ServiceAccount", "serviceaccounts", namespaced=True)
DEFAULT = "default"
DEFAULT_WAIT_S = 1.5
"""How long a pod in a new namespace waits for the controller to create `default`."""
_HANDLED_WRITES = (("create", ""), ("update", "ephemeralcontainers"))
"""The (verb, subresource) pairs of the pod requests that the plugin handles."""


class ServiceAccount:
    name = "ServiceAccount"

    def __init__(self, caches: Objects) -> None:
        self._caches = caches

    def handles(self, verb: str, resource: Resource, subresource: str) -> bool:
        return (resource.group, resource.plural) == ("", "pods") and (
            verb,
            subresource,
        ) in _HANDLED_WRITES

    async def admit(self, attributes: Attributes) -> None:
        """Give a new pod its ServiceAccount's name, token volume and imagePullSecrets.

        Raises Forbidden if the ServiceAccount does not exist.
        """
        pod = attributes.new
        assert pod is not None
        if attributes.subresource or well_known.MIRROR_POD in trees.annotations_of(pod):
            return
        spec = trees.ensure(pod, "spec")
        spec["serviceAccountName"] = spec["serviceAccount"] = _account_name(spec)
        account_volumes.complete(pod, await self._require_account(attributes))

    async def validate(self, attributes: Attributes) -> None:
        """Raise Forbidden if the pod uses a Secret or a ServiceAccount that it may not use."""
        pod = attributes.new
        assert pod is not None
        if well_known.MIRROR_POD in trees.annotations_of(pod):
            violations = mountable_secrets.mirror_pod_violations(pod)
        else:
            if attributes.subresource:  # the rest was admitted before, and cannot be changed
                added = trees.list_at(pod, "spec.ephemeralContainers")
                pod = {"spec": {"ephemeralContainers": added}}
            violations = mountable_secrets.violations(pod, await self._require_account(attributes))
        if violation := next(violations, ""):
            raise attributes.forbidden(violation)

    def cache_key(self, attributes: Attributes) -> int | None:
        """Return the ServiceAccount's revision, so that results are reused until it changes.

        None, for a missing ServiceAccount, forbids reuse. The pod may still be malformed here.
        """
        key = paths.key(
            ACCOUNTS, attributes.namespace, _account_name(trees.dict_at(attributes.new, "spec"))
        )
        entry = self._caches.of(ACCOUNTS).get(key)
        return entry.revision if entry is not None else None

    async def _require_account(self, attributes: Attributes) -> Json:
        name = _account_name(trees.dict_at(attributes.new, "spec"))
        account = await self._find_account(attributes.namespace, name)
        if account is None:
            raise attributes.forbidden(
                f"error looking up service account {attributes.namespace}/{name}: "
                f'serviceaccount "{name}" not found',
            )
        return account

    async def _find_account(self, namespace: str, name: str) -> Json | None:
        """Return a ServiceAccount, or None. A missing `default` is waited for briefly."""
        cache = self._caches.of(ACCOUNTS)
        key = paths.key(ACCOUNTS, namespace, name)
        entry = cache.get(key)
        if entry is None:
            await self._caches.catch_up()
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


def _account_name(spec: Json) -> str:
    return str(spec.get("serviceAccountName") or spec.get("serviceAccount") or DEFAULT)
