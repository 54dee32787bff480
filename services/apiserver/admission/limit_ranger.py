"""The LimitRanger admission plugin: applies LimitRanges to pods, containers and PVCs."""

from collections.abc import Iterator

from pybernetes.machinery import errors
from pybernetes.machinery.resource import Json, Resource
from pybernetes.rules import quota

from ..core import trees
from ..core.watching.entry import Entry
from ..core.watching.selection import Selection
from ..core.writing import limits
from ..storage import paths
from ..storage.cache import Caches
from ..writing.admission_chain import Attributes

RANGES = Resource("", "v1", "LimitRange", "limitranges", namespaced=True)
_HANDLED = frozenset(
    {
        ("create", quota.PODS, ""),
        ("update", quota.PODS, "resize"),
        ("create", quota.CLAIMS, ""),
        ("update", quota.CLAIMS, ""),
    }
)


class LimitRanger:
    """Sets default requests and limits when mutating, and checks the ranges when validating."""

    name = "LimitRanger"

    def __init__(self, caches: Caches) -> None:
        self._caches = caches

    def handles(self, verb: str, resource: Resource, subresource: str) -> bool:
        return (verb, (resource.group, resource.plural), subresource) in _HANDLED

    async def admit(self, attributes: Attributes) -> None:
        """Apply the default requests and limits to containers."""
        if attributes.new is not None and _group_resource(attributes) == quota.PODS:
            limits.complete(attributes.new, self._ranges(attributes.namespace))

    async def validate(self, attributes: Attributes) -> None:
        """Raise Forbidden for a LimitRange violation. Terminating objects are skipped."""
        if attributes.new is None or trees.at(attributes.old, "metadata.deletionTimestamp"):
            return
        problems = limits.problems(
            _group_resource(attributes), attributes.new, self._ranges(attributes.namespace)
        )
        if problems:
            name = trees.name_of(attributes.new) or attributes.shown_name
            text = problems[0] if len(problems) == 1 else f"[{', '.join(problems)}]"
            raise errors.forbidden(attributes.resource, name, text)

    def cache_key(self, attributes: Attributes) -> tuple[tuple[str, int], ...]:
        """Return the key and revision of each LimitRange in the namespace."""
        return tuple((entry.key, entry.revision) for entry in self._entries(attributes.namespace))

    def _ranges(self, namespace: str) -> Iterator[Json]:
        return (entry.tree() for entry in self._entries(namespace))

    def _entries(self, namespace: str) -> Iterator[Entry]:
        cache = self._caches.of(RANGES)
        if not len(cache):
            return iter(())
        return cache.select(paths.collection(RANGES, namespace), Selection(namespace))


def _group_resource(attributes: Attributes) -> quota.GroupResource:
    return (attributes.resource.group, attributes.resource.plural)
