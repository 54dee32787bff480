"""Which resources are reviews, and validation of SubjectAccessReviews.

Source: Kubernetes pkg/apis/authorization/validation.
"""

from collections.abc import Iterable

from pybernetes.machinery.resource import Json, Resource

from .. import trees
from ..rules import checks
from ..rules.checks import Causes

_NON_RESOURCE_ATTRIBUTES = "spec.nonResourceAttributes"
_RESOURCE_ATTRIBUTES = "spec.resourceAttributes"
_REVIEWS = frozenset(
    {
        ("authentication.k8s.io", "selfsubjectreviews"),
        ("authentication.k8s.io", "tokenreviews"),
        ("authorization.k8s.io", "localsubjectaccessreviews"),
        ("authorization.k8s.io", "selfsubjectaccessreviews"),
        ("authorization.k8s.io", "selfsubjectrulesreviews"),
        ("authorization.k8s.io", "subjectaccessreviews"),
    }
)


def is_review(resource: Resource) -> bool:
    """Return whether a resource is a review, which is answered and never stored."""
    return (resource.group, resource.plural) in _REVIEWS


def validate_self(review: Json) -> Causes:
    """Validate a SelfSubjectAccessReview."""
    yield from _validate_attributes(review)
    yield from _validate_selectors(review)
    yield from _validate_metadata(review)


def validate_subject(review: Json) -> Causes:
    """Validate a SubjectAccessReview."""
    yield from _validate_subject_spec(review)
    yield from _validate_metadata(review)


def validate_local(review: Json) -> Causes:
    """Validate a LocalSubjectAccessReview whose namespace is already set."""
    yield from _validate_subject_spec(review)
    yield from _validate_metadata(review, allowed=("namespace",))
    attributes = trees.at(review, _RESOURCE_ATTRIBUTES)
    non_resource = trees.at(review, _NON_RESOURCE_ATTRIBUTES)
    namespace = trees.text_at(attributes, "namespace") if attributes is not None else ""
    if attributes is not None and namespace != trees.namespace_of(review):
        yield checks.invalid(
            f"{_RESOURCE_ATTRIBUTES}.namespace", namespace, "must match metadata.namespace"
        )
    if non_resource is not None:
        yield checks.invalid(
            _NON_RESOURCE_ATTRIBUTES,
            _internal_form(non_resource),
            "disallowed on this kind of request",
        )


def _validate_subject_spec(review: Json) -> Causes:
    yield from _validate_attributes(review)
    if not trees.text_at(review, "spec.user") and not trees.list_at(review, "spec.groups"):
        yield checks.invalid("spec.user", "", "at least one of user or group must be specified")
    yield from _validate_selectors(review)


def _validate_attributes(review: Json) -> Causes:
    attributes = trees.at(review, _RESOURCE_ATTRIBUTES)
    non_resource = trees.at(review, _NON_RESOURCE_ATTRIBUTES)
    if attributes is not None and non_resource is not None:
        detail = "cannot be specified in combination with resourceAttributes"
        yield checks.invalid(_NON_RESOURCE_ATTRIBUTES, _internal_form(non_resource), detail)
    if attributes is None and non_resource is None:
        detail = "exactly one of nonResourceAttributes or resourceAttributes must be specified"
        yield checks.invalid(_RESOURCE_ATTRIBUTES, None, detail)


def _validate_selectors(review: Json) -> Causes:
    """Require either rawSelector or requirements. Unknown operators are allowed and match all."""
    for kind in ("fieldSelector", "labelSelector"):
        field = f"{_RESOURCE_ATTRIBUTES}.{kind}"
        selector = trees.at(review, field)
        if selector is None:
            continue
        raw = trees.text_at(selector, "rawSelector")
        requirements = trees.list_at(selector, "requirements")
        if raw and requirements:
            detail = "may not specified at the same time as requirements"
            yield checks.invalid(f"{field}.rawSelector", raw, detail)
        if not raw and not requirements:
            detail = f"when {field} is specified, requirements or rawSelector is required"
            yield checks.required(f"{field}.requirements", detail)
        for item_path, requirement in trees.indexed(selector, "requirements", f"{field}."):
            if kind == "labelSelector":
                yield from checks.label_requirement(item_path, requirement, is_lenient=True)
                continue
            if not requirement.get("key"):
                yield checks.required(f"{item_path}.key", "must be specified")
            yield from checks.label_operator(item_path, requirement, is_lenient=True)


def _validate_metadata(review: Json, allowed: tuple[str, ...] = ()) -> Causes:
    """Require empty metadata, except for managedFields and the `allowed` keys."""
    metadata = review.get("metadata") or {}
    if any(value for key, value in metadata.items() if key not in ("managedFields", *allowed)):
        yield checks.invalid("metadata", metadata, _must_be_empty(allowed))


def _must_be_empty(allowed: Iterable[str]) -> str:
    return " ".join(["must be empty", *(f"except for {key}" for key in allowed)])


def _internal_form(non_resource: Json) -> dict[str, str]:
    """Return nonResourceAttributes as Kubernetes shows them in errors: with Go's field names."""
    return checks.with_go_names(non_resource, Path="path", Verb="verb")
