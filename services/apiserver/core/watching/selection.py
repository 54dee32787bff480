"""Selects the objects of a resource that a list or a watch covers."""

from pybernetes.machinery import fields, labels
from pybernetes.machinery.dataclass import dataclass

from .entry import Entry

NAME = "metadata.name"
NAMESPACE = "metadata.namespace"


@dataclass(frozen=True, slots=True)
class Selection:
    """Which objects of a resource a list or a watch is about."""

    namespace: str = ""
    """Empty: those of all namespaces."""
    name: str = ""
    """Empty: of every name."""
    by_labels: labels.Selector | None = None
    by_fields: fields.FieldSelector | None = None

    @property
    def takes_all(self) -> bool:
        """Whether all objects of the namespace are selected."""
        return not self.name and self.by_labels is None and self.by_fields is None

    @property
    def pin(self) -> tuple[str, str] | None:
        """Return a field and the one value of it that every selected object has."""
        if self.name:
            return NAME, self.name
        for term in self.by_fields.terms if self.by_fields is not None else ():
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
    """Return an object's value of a field that selectors can name."""
    if field == NAME:
        return entry.name
    if field == NAMESPACE:
        return entry.namespace
    return entry.fields.get(field, "")
