"""Authorization attributes: the access that a request needs.

Source: Kubernetes staging/src/k8s.io/apiserver/pkg/endpoints/request/requestinfo.go.
"""

from dataclasses import replace

from pybernetes.machinery import fields, labels
from pybernetes.machinery.errors import BadRequest
from pybernetes.machinery.fields import FieldSelector, Term
from pybernetes.machinery.resource import Json
from pybernetes.primitives.memo import memoized

from .. import trees
from .grants import Access

SELECTOR_VERBS = frozenset({"list", "watch", "deletecollection"})
"""Verbs whose selectors are part of the authorization attributes."""
_NAME_FIELD = "metadata.name"
_IGNORED_SELECTOR_ERROR = "spec.resourceAttributes.{} ignored due to parse error"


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
    by_fields = access.fields
    by_labels = access.labels
    if selector := trees.at(attributes, "fieldSelector"):
        try:
            raw = trees.text_at(selector, "rawSelector")
            terms = tuple(map(_parse_field_requirement, trees.list_at(selector, "requirements")))
            by_fields = fields.parse(raw) if raw else FieldSelector(terms)
        except (BadRequest, ValueError):
            errors.append(_IGNORED_SELECTOR_ERROR.format("fieldSelector"))
    if selector := trees.at(attributes, "labelSelector"):
        try:
            raw = trees.text_at(selector, "rawSelector")
            label_selector = {"matchExpressions": trees.list_at(selector, "requirements")}
            by_labels = labels.parse(raw) if raw else labels.from_label_selector(label_selector)
        except BadRequest:
            errors.append(_IGNORED_SELECTOR_ERROR.format("labelSelector"))
    return replace(access, fields=by_fields, labels=by_labels), errors


def _parse_field_requirement(requirement: Json) -> Term:
    values: list[str] = requirement.get("values") or []
    operator = requirement.get("operator")
    if operator not in ("In", "NotIn") or len(values) != 1:
        raise ValueError("a field selector requirement must be In or NotIn with exactly one value")
    return Term(requirement.get("key", ""), values[0], is_negated=operator == "NotIn")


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
