"""The registry of served CRDs, by their API path."""

from collections.abc import Callable, Iterator, Mapping
from dataclasses import replace
from typing import TYPE_CHECKING, Final

from pybernetes.machinery.resource import Json

from ..resource import field_text
from .definition import Definition
from .kind import CustomResource, served_by

if TYPE_CHECKING:
    from .versions import WebhookConverter

TERMINATING_VERBS: Final = ("delete", "deletecollection", "get", "list", "watch")
"""The verbs that are served while a CRD is terminating."""

_METADATA: Final = ("metadata.name", "metadata.namespace")

OnChange = Callable[[Definition | None, Definition | None], None]
"""Called with the old and new CRD; either is None if it does not exist."""


class Catalogue:
    """The stored CRDs and the resources that they serve."""

    def __init__(self) -> None:
        self.definitions: dict[str, Definition] = {}
        """The stored CRDs by name."""
        self.listeners: list[OnChange] = []
        """Callbacks invoked after each CRD change."""
        self.converter: WebhookConverter | None = None
        """The client for conversion webhooks."""
        self._served: dict[tuple[str, str], dict[str, CustomResource]] = {}
        """The served resources, by (group, plural) and then by version."""

    def at(self, group: str, version: str, plural: str) -> CustomResource | None:
        """Look up a served custom resource, or return None."""
        versions = self._served.get((group, plural))
        return None if versions is None else versions.get(version)

    def discoverable(self, definition: Definition) -> Iterator[CustomResource]:
        """Yield the resources that discovery lists for a CRD."""
        if not definition.is_true("Established"):
            return
        versions = self._served.get((definition.group, definition.names.plural), {})
        for resource_type in versions.values():
            if definition.is_terminating:
                yield replace(resource_type, verbs=TERMINATING_VERBS)
            else:
                yield resource_type

    def put(self, definition: Definition) -> None:
        """Add or update a CRD."""
        definition.converter = self.converter
        before = self.definitions.get(definition.name)
        self.definitions[definition.name] = definition
        key = (definition.group, definition.names.plural)
        if definition.is_served:
            self._served[key] = {
                resource_type.resource.version: resource_type
                for resource_type in served_by(definition)
            }
        else:
            self._served.pop(key, None)
        self._notify(before, definition)

    def remove(self, name: str) -> None:
        """Remove a CRD."""
        before = self.definitions.pop(name, None)
        if before is not None:
            self._served.pop((before.group, before.names.plural), None)
            self._notify(before, None)

    def fields_of(self, group: str, plural: str) -> Callable[[Json], Mapping[str, str]]:
        """Return a function that extracts selectable fields, using the CRD as of each call."""

        def read(obj: Json) -> Mapping[str, str]:
            definition = self.definitions.get(f"{plural}.{group}")
            versions = definition.versions if definition is not None else ()
            paths = {path for version in versions for path in version.selectable}
            if definition is not None and paths:
                obj = definition.restored(obj)  # selectors match defaults too
            return {path: field_text(obj, path) for path in (*_METADATA, *sorted(paths))}

        return read

    def _notify(self, before: Definition | None, after: Definition | None) -> None:
        for listener in self.listeners:
            listener(before, after)
