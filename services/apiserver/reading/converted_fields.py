"""Field selectors on custom resources that must first be converted by a webhook.

The watch cache holds each object in its stored version, but a selector names fields of the
requested version. `split_selection` therefore takes the field selector away from the cache, and
`ConvertedFields` applies it afterwards.
"""

from dataclasses import replace

import orjson

from pybernetes.machinery.fields import FieldSelector
from pybernetes.schema.scheme import ResourceType

from ..core.custom import spelling
from ..core.custom.kind import CustomResource
from ..core.watching.entry import Entry, FieldsOf
from ..core.watching.selection import Selection
from ..core.watching.watch_cache import Delivery
from ..core.writing import versions


class ConvertedFields:
    """Applies a field selector to objects in the requested version.

    Its methods raise Unconverted if the webhook has not converted an object yet.
    """

    def __init__(
        self, served: CustomResource, selector: FieldSelector, extract_fields: FieldsOf
    ) -> None:
        self._served = served
        self._selector = selector
        self._extract_fields = extract_fields

    def match(self, entry: Entry) -> bool:
        """Return whether an object is selected."""
        fields = self._extract_fields(orjson.loads(versions.json_of(entry, self._served)))
        return self._selector.matches(lambda name: fields.get(name, ""))

    def filter_event(self, event: Delivery) -> Delivery | None:
        """Translate an event for a watcher with this selector; None if it is filtered out."""
        is_selected = self.match(event.entry)
        if event.previous is None:
            return event if is_selected else None
        was_selected = self.match(event.previous)
        if is_selected:
            return event if was_selected else Delivery("ADDED", event.entry)
        return self._deleted_event(event.previous, event.entry.revision) if was_selected else None

    def _deleted_event(self, previous: Entry, revision: int) -> Delivery:
        """Return the DELETED event for an object that no longer matches the selector."""
        raw = versions.json_of(previous, self._served)
        tree = orjson.loads(raw)
        tree["metadata"]["resourceVersion"] = str(revision)
        entry = previous.at(revision)
        # Put the converted JSON into the entry's cache, so that it needs no webhook call.
        entry.form(self._served.form, lambda _: orjson.dumps(spelling.spelled(tree, raw)))
        return Delivery("DELETED", entry)


def split_selection(
    served: ResourceType, selection: Selection, extract_fields: FieldsOf
) -> tuple[Selection, ConvertedFields | None]:
    """Split a selection into the part for stored objects and the part that needs conversion."""
    if not isinstance(served, CustomResource) or not served.definition.uses_webhook:
        return selection, None
    if selection.by_fields is None or versions.stored_as(served) == served.resource:
        return selection, None
    converted = ConvertedFields(served, selection.by_fields, extract_fields)
    return replace(selection, by_fields=None), converted
