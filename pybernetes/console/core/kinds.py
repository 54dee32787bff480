"""The resources that the API server offers, from its aggregated discovery documents."""

from collections.abc import Iterable, Iterator

from pybernetes.machinery.errors import qualified
from pybernetes.machinery.resource import Json, Resource
from pybernetes.primitives.dataclass import dataclass


@dataclass(frozen=True, slots=True)
class Kind:
    """One resource, in its preferred version."""

    resource: Resource
    verbs: tuple[str, ...]
    short_names: tuple[str, ...]
    subresources: tuple[str, ...]

    @property
    def name(self) -> str:
        """The group-qualified resource name, such as `pods` or `deployments.apps`."""
        return qualified(self.resource.group, self.resource.plural)


def parse(documents: Iterable[Json]) -> dict[str, Kind]:
    """Return the kinds in APIGroupDiscoveryLists by name."""
    kinds: dict[str, Kind] = {}
    for document in documents:
        for group in document.get("items") or ():
            for kind in _of_group(group):
                kinds.setdefault(kind.name, kind)
    return kinds


def _of_group(group: Json) -> Iterator[Kind]:
    name = group.get("metadata", {}).get("name", "")
    for version in group.get("versions") or ():  # the preferred one is first
        for resource in version.get("resources") or ():
            kind = (resource.get("responseKind") or {}).get("kind", "")
            is_namespaced = resource.get("scope") == "Namespaced"
            yield Kind(
                Resource(name, version["version"], kind, resource["resource"], is_namespaced),
                tuple(resource.get("verbs") or ()),
                tuple(resource.get("shortNames") or ()),
                tuple(entry["subresource"] for entry in resource.get("subresources") or ()),
            )


def to_json(kind: Kind) -> Json:
    """Return a `Kind` of static/protocol.d.ts, for the console's page."""
    return {
        "resource": kind.name,
        "kind": kind.resource.kind,
        "group": kind.resource.group,
        "namespaced": kind.resource.namespaced,
        "shortNames": kind.short_names,
    }
