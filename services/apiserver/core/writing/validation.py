"""Runs all validation of one write: structure, metadata and the kind's own rules."""

from collections.abc import Callable, Iterable
from dataclasses import replace

from pybernetes.machinery import errors
from pybernetes.machinery.causes import Cause
from pybernetes.machinery.resource import Json, Resource

from .. import meta, trees
from ..resource import Strategy

CAUSES_MAX = 100
"""Maximum number of causes in an Invalid error; the rest are dropped."""

Revise = Callable[[list[Cause]], list[Cause]]
"""Maps the errors of the latest release to those of an emulated one."""


def check_create(
    obj: Json,
    resource: Resource,
    strategy: Strategy,
    structural: Iterable[Cause] = (),
    *,
    is_validated: bool = False,
    revise: Revise | None = None,
) -> None:
    """Raise Invalid unless the object may be stored.

    `structural` are the errors from schema validation, which a strategy may skip. `is_validated`
    means that `strategy.validate` is already known to pass, so it is not run again.
    """
    strategy_errors = () if is_validated else tuple(strategy.validate(obj))
    _raise_if_any(
        [
            *meta.validate_metadata(obj, resource, strategy),
            *strategy.validate_metadata(obj),
            *_new_schema_errors(structural, strategy_errors, strategy),
            *strategy_errors,
            *strategy.validate_create(obj),
        ],
        obj,
        resource,
        revise,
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
    is_validated: bool = False,
    revise: Revise | None = None,
) -> bool:
    """Raise Invalid unless `old` may become `new`.

    Returns False if `new` has errors that are tolerated because `old` has them too.

    `structural` are the schema's errors for `new`, and `changed` its immutability errors. Both are
    ignored if the strategy skips schema validation. A status update keeps the spec, which is
    therefore not validated again. `is_validated`: `strategy.validate` is already known to pass.
    """
    is_status = subresource == "status"
    strategy_errors = () if is_validated or is_status else tuple(strategy.validate(new))
    update_errors = tuple(strategy.validate_update(new, old, subresource=subresource))
    object_errors = [*_new_schema_errors(structural, strategy_errors, strategy), *strategy_errors]
    if strategy_errors and strategy.tolerates_stored_errors:
        stored_errors = set(strategy.validate(old))
        object_errors = [cause for cause in object_errors if cause not in stored_errors]
    change_errors = [*_new_schema_errors(changed, update_errors, strategy), *update_errors]
    if strategy.update_errors_first:
        ordered_errors = change_errors + object_errors
    else:
        ordered_errors = object_errors + change_errors
    _raise_if_any(
        [
            *meta.validate_metadata(new, resource, strategy),
            *meta.validate_metadata_update(new, old, strategy),
            *strategy.validate_updated_metadata(new, old, is_status=is_status),
            *ordered_errors,
        ],
        new,
        resource,
        revise,
    )
    return not strategy_errors  # nothing was raised, so any such errors were tolerated


def _new_schema_errors(
    schema_errors: Iterable[Cause], strategy_errors: Iterable[Cause], strategy: Strategy
) -> list[Cause]:
    """Return the schema errors that the strategy, whose messages are better, did not report."""
    if strategy.skips_schema_validation:
        return []
    reported = {(cause.field, cause.reason) for cause in strategy_errors}
    return [cause for cause in schema_errors if (cause.field, cause.reason) not in reported]


def _raise_if_any(
    causes: list[Cause], obj: Json, resource: Resource, revise: Revise | None
) -> None:
    if revise:
        causes = revise(causes)
    if not causes:
        return
    name = trees.name_of(obj) or trees.text_at(obj, "metadata.generateName")
    if resource.group == "events.k8s.io":  # Kubernetes names the internal kind
        resource = replace(resource, group="")
    raise errors.invalid(resource, name, list(dict.fromkeys(causes))[:CAUSES_MAX])
