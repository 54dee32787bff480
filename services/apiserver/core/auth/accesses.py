"""Authorization attributes: the access that a request needs.

Source: Kubernetes staging/src/k8s.io/apiserver/pkg/endpoints/request/requestinfo.go.
"""

from collections.abc import Callable, Sequence
from dataclasses import replace

from pybernetes.machinery import fields, labels
from pybernetes.machinery.errors import BadRequest
from pybernetes.machinery.fields import FieldSelector, Term
from pybernetes.machinery.labels import Requirement, Selector
from pybernetes.machinery.resource import Json
from pybernetes.primitives.memo import memoized

from .. import trees
from .grants import Access

SELECTOR_VERBS = frozenset({"list", "watch", "deletecollection"})
"""Verbs whose selectors are part of the authorization attributes."""
_NAME_FIELD = "metadata.name"


def access_to(
    verb: str,
    group: str,
    version: str,
    resource: str,
    namespace: str = "",
    name: str = "",
    subresource: str = "",
) -> Access:
    """Build the attributes of a resource request.

    A request for the Namespace `dev` counts as a request within the namespace `dev`.
    """
    if resource == "namespaces" and not group:
        namespace = name
    return Access(
        verb=verb,
        group=group,
        version=version,
        resource=resource,
        subresource=subresource,
        namespace=namespace,
        name=name,
    )


def from_resource_attributes(attributes: Json) -> tuple[Access, list[str]]:
    """Parse an access review's resourceAttributes. Also return errors for ignored selectors."""
    errors: list[str] = []
    access = Access(
        verb=trees.text_at(attributes, "verb"),
        group=trees.text_at(attributes, "group"),
        version=trees.text_at(attributes, "version"),
        resource=trees.text_at(attributes, "resource"),
        subresource=trees.text_at(attributes, "subresource"),
        namespace=trees.text_at(attributes, "namespace"),
        name=trees.text_at(attributes, "name"),
    )
    terms = _requirements(attributes, "fieldSelector", _parse_fields, errors)
    requirements = _requirements(attributes, "labelSelector", _parse_labels, errors)
    return replace(access, fields=FieldSelector(terms), labels=Selector(requirements)), errors


def _requirements[T](
    attributes: Json, key: str, parse: Callable[[str | Json], Sequence[T]], errors: list[str]
) -> tuple[T, ...]:
    """Return the valid requirements of a selector. If there are others, append to `errors`.

    `parse` reads a raw selector or one requirement. Kubernetes: `BuildEvaluationError`.
    """
    raw = trees.text_at(attributes, f"{key}.rawSelector")
    parts = [raw] if raw else trees.list_at(attributes, f"{key}.requirements")
    valid: list[T] = []
    has_invalid = False
    for part in parts:
        try:
            valid += parse(part)
        except BadRequest, ValueError:
            has_invalid = True
    if has_invalid:
        extent = "partially ignored" if valid else "ignored"
        errors.append(f"spec.resourceAttributes.{key} {extent} due to parse error")
    return tuple(valid)


def _parse_fields(part: str | Json) -> Sequence[Term]:
    if isinstance(part, str):
        return fields.parse(part).terms
    values: list[str] = part.get("values") or []
    operator = part.get("operator")
    if operator not in ("In", "NotIn") or len(values) != 1:
        raise ValueError("a field selector requirement must be In or NotIn with exactly one value")
    return [Term(part.get("key", ""), values[0], is_negated=operator == "NotIn")]


def _parse_labels(part: str | Json) -> Sequence[Requirement]:
    if isinstance(part, str):
        return labels.parse(part).requirements
    return labels.from_label_selector({"matchExpressions": [part]}).requirements


@memoized
def with_selectors(access: Access, label_selector: str, field_selector: str) -> Access:
    """Add a request's selectors to an access. An unparsable selector selects everything."""
    by_labels = access.labels
    by_fields = access.fields
    try:
        by_labels = labels.parse(label_selector)
        by_fields = fields.parse(field_selector)
    except BadRequest:  # the request handler reports the error
        pass
    # The field selector `metadata.name=web` makes this a request for the object named `web`.
    name = access.name or by_fields.required(_NAME_FIELD) or ""
    return replace(access, labels=by_labels, fields=by_fields, name=name)
