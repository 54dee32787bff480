"""Runs all validation of one write: structure, metadata and the kind's own rules."""

from collections.abc import Iterable

from pybernetes.machinery import errors
from pybernetes.machinery.causes import Cause
from pybernetes.machinery.resource import Json, Resource

from .. import trees
from ..resource import Strategy
from . import meta

CAUSES_MAX = 100
"""Maximum number of causes in an Invalid error; the rest are dropped."""


def check_create(
    obj: Json,
    resource: Resource,
    strategy: Strategy,
    structural: Iterable[Cause] = (),
    *,
    is_judged: bool = False,
) -> None:
    """Raise Invalid unless the object may be stored.

    `structural` are the schema's errors, unless the strategy skips them. `is_validated`:
    `strategy.validate` is already known to pass.
    """
    own = () if is_judged else tuple(strategy.validate(obj))
    _raise_if_any(
        [
            *meta.validate_metadata(obj, resource, strategy),
            *strategy.validate_metadata(obj),
            *_unsaid(structural, own, strategy),
            *own,
            *strategy.validate_create(obj),
        ],
        obj,
        resource,
    )


def check_update(
    new: Json,
    old: Json,
    resource: Resource,
    strategy: Strategy,
    structural: Iterable[Cause] = (),
    changed: Iterable[Cause] = (),
    *,
    subresource: str = "",
    is_judged: bool = False,
) -> None:
    """Raise Invalid unless `old` may become `new`.

    `structural` are the schema's errors for `new`, and `changed` its immutability errors. Both are
    ignored if the strategy skips schema validation. A status update keeps the spec, which is
    therefore not validated again. `is_validated`: `strategy.validate` is already known to pass.
    """
    is_status = subresource == "status"
    own = () if is_judged or is_status else tuple(strategy.validate(new))
    late = tuple(strategy.validate_update(new, old, subresource=subresource))
    in_itself = [*_unsaid(structural, own, strategy), *own]
    changes = [*_unsaid(changed, late, strategy), *late]
    _raise_if_any(
        [
            *meta.validate_metadata(new, resource, strategy),
            *meta.validate_metadata_update(new, old, strategy),
            *(() if is_status else strategy.validate_metadata(new)),
            *(changes + in_itself if strategy.update_errors_first else in_itself + changes),
        ],
        new,
        resource,
    )


def _unsaid(structural: Iterable[Cause], own: Iterable[Cause], strategy: Strategy) -> list[Cause]:
    """Return the schema errors that the strategy, whose messages are better, did not report."""
    if strategy.skips_schema_validation:
        return []
    said = {(cause.field, cause.reason) for cause in own}
    return [cause for cause in structural if (cause.field, cause.reason) not in said]


def _raise_if_any(causes: list[Cause], obj: Json, resource: Resource) -> None:
    if not causes:
        return
    name = trees.name_of(obj) or trees.text(obj, "metadata.generateName")
    raise errors.invalid(resource, name, list(dict.fromkeys(causes))[:CAUSES_MAX])
