"""Selects the objects of a resource that a list or a watch covers."""

from pybernetes.machinery import fields, labels
from pybernetes.primitives.dataclass import dataclass

from .entry import Entry

NAME = "metadata.name"
NAMESPACE = "metadata.namespace"


@dataclass(frozen=True, slots=True)
class Selection:
    """The namespace, name and selectors of a list or watch."""

    namespace: str = ""
    """Empty for all namespaces."""
    name: str = ""
    """Empty for any name."""
    by_labels: labels.Selector | None = None
    by_fields: fields.FieldSelector | None = None

    @property
    def selects_all(self) -> bool:
        """Whether all objects of the namespace are selected."""
        return not self.name and self.by_labels is None and self.by_fields is None

    @property
    def pin(self) -> tuple[str, str] | None:
        """A (field, value) pair that every selected object must have, for indexing; or None."""
        if self.name:
            return NAME, self.name
        if self.by_fields is not None:
            for term in self.by_fields.terms:
                if not term.is_negated:
                    return term.field, term.value
        return (NAMESPACE, self.namespace) if self.namespace else None

    def matches(self, entry: Entry) -> bool:
        """Return whether an object is selected."""
        if self.namespace and entry.namespace != self.namespace:
            return False
        if self.name and entry.name != self.name:
            return False
        if self.by_labels is not None and not self.by_labels.matches(entry.labels):
            return False
        return self.by_fields is None or self.by_fields.matches(
            lambda name: entry.fields.get(name, "")
        )


def value_of(entry: Entry, field: str) -> str:
    """Return the value of an object's selectable field."""
    if field == NAME:
        return entry.name
    if field == NAMESPACE:
        return entry.namespace
    return entry.fields.get(field, "")
