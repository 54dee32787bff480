"""Validation of SubjectAccessReviews.

Source: Kubernetes pkg/apis/authorization/validation.
"""

from collections.abc import Iterable

from pybernetes.machinery.resource import Json

from .. import trees
from ..rules import checks
from ..rules.checks import Causes

_PATH = "spec.nonResourceAttributes"
_WANTED = "spec.resourceAttributes"


def about_oneself(review: Json) -> Causes:
    """Validate a SelfSubjectAccessReview."""
    yield from _asked(review)
    yield from _selectors(review)
    yield from _metadata(review)


def about_somebody(review: Json) -> Causes:
    """Validate a SubjectAccessReview."""
    yield from _about_whom(review)
    yield from _metadata(review)


def in_a_namespace(review: Json) -> Causes:
    """Validate a LocalSubjectAccessReview whose namespace is already set."""
    yield from _about_whom(review)
    yield from _metadata(review, "namespace")
    wanted, path = trees.at(review, _WANTED), trees.at(review, _PATH)
    asked = trees.text(wanted, "namespace") if wanted is not None else ""
    if wanted is not None and asked != trees.namespace_of(review):
        yield checks.invalid(f"{_WANTED}.namespace", asked, "must match metadata.namespace")
    if path is not None:
        yield checks.invalid(_PATH, _shown(path), "disallowed on this kind of request")


def _about_whom(review: Json) -> Causes:
    yield from _asked(review)
    if not trees.text(review, "spec.user") and not trees.items(review, "spec.groups"):
        yield checks.invalid("spec.user", "", "at least one of user or group must be specified")
    yield from _selectors(review)


def _asked(review: Json) -> Causes:
    wanted, path = trees.at(review, _WANTED), trees.at(review, _PATH)
    if wanted is not None and path is not None:
        detail = "cannot be specified in combination with resourceAttributes"
        yield checks.invalid(_PATH, _shown(path), detail)
    if wanted is None and path is None:
        detail = "exactly one of nonResourceAttributes or resourceAttributes must be specified"
        yield checks.invalid(_WANTED, None, detail)


def _selectors(review: Json) -> Causes:
    """Require either rawSelector or requirements. Unknown operators are allowed and match all."""
    for kind in ("fieldSelector", "labelSelector"):
        field = f"{_WANTED}.{kind}"
        selector = trees.at(review, field)
        if selector is None:
            continue
        raw, listed = trees.text(selector, "rawSelector"), trees.items(selector, "requirements")
        if raw and listed:
            detail = "may not specified at the same time as requirements"
            yield checks.invalid(f"{field}.rawSelector", raw, detail)
        if not raw and not listed:
            detail = f"when {field} is specified, requirements or rawSelector is required"
            yield checks.required(f"{field}.requirements", detail)
        for place, requirement in trees.indexed(selector, "requirements", f"{field}."):
            if kind == "labelSelector":
                yield from checks.label_requirement(place, requirement, is_lenient=True)
                continue
            if not requirement.get("key"):
                yield checks.required(f"{place}.key", "must be specified")
            yield from checks.label_operator(place, requirement, is_lenient=True)


def _metadata(review: Json, *allowed: str) -> Causes:
    metadata = review.get("metadata") or {}
    if any(value for key, value in metadata.items() if key not in ("managedFields", *allowed)):
        yield checks.invalid("metadata", metadata, _must_be_empty(allowed))


def _must_be_empty(allowed: Iterable[str]) -> str:
    return " ".join(["must be empty", *(f"except for {key}" for key in allowed)])


def _shown(path: Json) -> dict[str, str]:
    return checks.internal(path, Path="path", Verb="verb")
