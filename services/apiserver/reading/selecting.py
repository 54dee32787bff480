"""Parses the label and field selectors of a request."""

from dataclasses import replace

from pybernetes.machinery import fields, labels
from pybernetes.machinery.errors import BadRequest
from pybernetes.machinery.fields import FieldSelector
from pybernetes.machinery.resource import Resource
from pybernetes.schema.scheme import ResourceType

from ..core import strategies
from ..core.resource import Strategy
from ..core.watching.selection import Selection
from ..core.writing import versions

_NAME = "metadata.name"
_NAMESPACE = "metadata.namespace"


def selection(
    served: ResourceType, namespace: str, label_selector: str, field_selector: str, name: str = ""
) -> Selection:
    """Return which objects a request selects. Raises BadRequest for invalid selectors."""
    by_labels = labels.parse(label_selector) if label_selector.strip() else None
    by_fields: FieldSelector | None = None
    if field_selector:
        parsed = _to_stored_selector(fields.parse(field_selector), served)
        # An object selected by `metadata.name=x` is looked up directly by its name, so that term is
        # taken out of the field selector.
        name = name or parsed.required(_NAME) or ""
        terms = tuple(term for term in parsed.terms if term.field != _NAME or term.is_negated)
        by_fields = FieldSelector(terms) if terms else None
    return Selection(namespace, name, by_labels, by_fields)


def _to_stored_selector(parsed: FieldSelector, served: ResourceType) -> FieldSelector:
    """Validate a field selector and translate its fields to the storage version's paths."""
    strategy = strategies.of(served)
    resource = served.resource
    # Only the names of the fields are needed, not their values, so an empty object will do.
    supported = {_NAME, *strategy.selectable_fields({})}
    if resource.namespaced:
        supported.add(_NAMESPACE)
    for term in parsed.terms:
        if term.field not in supported:
            raise BadRequest(_unsupported_field_message(term.field, strategy, resource))
    if versions.stored_as(served) == resource:
        return parsed
    stored_paths = strategy.field_paths
    return FieldSelector(
        tuple(
            replace(term, field=stored_paths.get(term.field, term.field)) for term in parsed.terms
        )
    )


def _unsupported_field_message(field: str, strategy: Strategy, resource: Resource) -> str:
    """Return a kind's error message for an unsupported field selector."""
    # A kind without selectable fields of its own inherits the mapping of the base class.
    has_only_default_fields = strategy.field_paths is Strategy.field_paths
    if has_only_default_fields:
        return f'"{field}" is not a known field selector: only "{_NAME}", "{_NAMESPACE}"'
    if resource.group == "batch":
        return f'field label "{field}" not supported for {resource.kind}'
    return f"field label not supported: {field}"
