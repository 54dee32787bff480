"""The schema of one CRD version, applied to its custom resources.

Each part of it is compiled once, on first use.
Source: Kubernetes staging/src/k8s.io/apiextensions-apiserver/pkg: apiserver/
customresource_handler.go and registry/customresource/{strategy,status_strategy}.go.
"""

from collections.abc import Iterator
from typing import TYPE_CHECKING, Any

from pybernetes.machinery.causes import Cause
from pybernetes.machinery.resource import Json
from pybernetes.primitives.cached import cached_property
from pybernetes.schema.normalise import normalise
from pybernetes.schema.shapes import Shape
from pybernetes.schema.types import Problem

from .. import request_notes
from . import coercion, faults, list_and_embedded_checks, ownership, values
from .coercion import Coerce, Mode, Violation
from .ownership import metadata_type
from .rule_lookup import has_rules

if TYPE_CHECKING:
    from .rules import Rules

_STATUS = "status"


class Structural:
    """Implements `pybernetes.schema.custom.Handling` with a structural schema."""

    def __init__(self, schema: Json) -> None:
        self._schema = schema

    def normalise(self, tree: Json) -> list[Problem]:
        """Prune and default a request's object. Return the problems, with unknown fields sorted."""
        problems = _metadata(tree)
        violations: list[Violation] = []
        if self._coerce is not None:
            self._coerce(tree, violations)
        return [*problems, *_problems(violations)] if violations else problems

    def restore(self, tree: Json) -> None:
        """Prune and default, in place, an object that was stored under an older schema."""
        if self._restore is not None:
            self._restore(tree, [])

    def prune(self, tree: Json) -> list[Problem]:
        """Prune a converted object to this version's schema, without defaulting."""
        problems = _metadata(tree)
        violations: list[Violation] = []
        if self._prune is not None:
            self._prune(tree, violations)
        return [each for each in (*problems, *_problems(violations)) if each.code != "unknown"]

    def faults(self, config: Json) -> list[str]:
        """Return the errors that prevent merging an apply configuration, each with its path."""
        return ownership.faults(self._schema, config)

    @cached_property
    def shape(self) -> Shape:
        """The shape that server-side apply uses to track field ownership."""
        return ownership.shape(self._schema)

    def validate(self, obj: Json) -> Iterator[Cause]:
        """Validate a new object, except for its metadata."""
        schema_errors = tuple(self._schema_errors(obj))
        yield from schema_errors
        if self._rules is not None:
            yield from self._rules.validate(obj, known=schema_errors)

    def validate_update(self, new: Json, old: Json, *, is_status: bool) -> Iterator[Cause]:
        """Validate an update, with ratcheting for unchanged values."""
        schema_errors = tuple(self._update_schema_errors(new, old, is_status=is_status))
        yield from schema_errors
        if self._rules is not None:
            ratcheted: list[Cause] = []
            yield from self._rules.validate(new, old, known=schema_errors, ratcheted=ratcheted)
            for cause in ratcheted:
                request_notes.warn(f"{cause.field}: {cause.message}")

    def _schema_errors(self, obj: Json) -> Iterator[Cause]:
        if self._test is not None and not self._test(obj):
            yield from faults.faults(self._schema, obj)
        yield from _run_check(self._embedded, obj)
        yield from _run_check(self._unique, obj)

    def _update_schema_errors(self, new: Json, old: Json, *, is_status: bool) -> Iterator[Cause]:
        if not is_status:
            if self._test is not None and not self._test(new):
                yield from faults.faults(self._schema, new, old)
            yield from _run_check(self._embedded, new)
        elif _STATUS in new and self._status_test and not self._status_test(new[_STATUS]):
            schema = self._schema["properties"][_STATUS]
            before = old.get(_STATUS)
            yield from faults.faults(schema, new[_STATUS], before, at=_STATUS)
        duplicates = _run_check(self._unique, new)
        if duplicates and not _run_check(self._unique, old):
            yield from duplicates

    @cached_property
    def _coerce(self) -> Coerce | None:
        return coercion.compiled(self._schema, Mode(), is_root=True)

    @cached_property
    def _restore(self) -> Coerce | None:
        return coercion.compiled(self._schema, Mode(is_lenient=True), is_root=True)

    @cached_property
    def _prune(self) -> Coerce | None:
        return coercion.compiled(self._schema, Mode(fills_defaults=False), is_root=True)

    @cached_property
    def _test(self) -> values.Test | None:
        return values.compiled(self._schema)

    @cached_property
    def _status_test(self) -> values.Test | None:
        status = (self._schema.get("properties") or {}).get(_STATUS)
        return None if status is None else values.compiled(status)

    @cached_property
    def _rules(self) -> "Rules | None":
        if not has_rules(self._schema):
            return None
        from .rules import Rules  # lazy: imports all of CEL, which few kinds need

        return Rules(self._schema)

    @cached_property
    def _embedded(self) -> list_and_embedded_checks.Check | None:
        return list_and_embedded_checks.embedded(self._schema)

    @cached_property
    def _unique(self) -> list_and_embedded_checks.Check | None:
        return list_and_embedded_checks.unique(self._schema)


def _run_check(check: list_and_embedded_checks.Check | None, obj: Any) -> list[Cause]:
    causes: list[Cause] = []
    if check is not None:
        check(obj, "", causes)
    return causes


def _metadata(tree: Json) -> list[Problem]:
    """Normalize an object's metadata as ObjectMeta."""
    if "metadata" not in tree:
        return []
    metadata = tree["metadata"]
    if metadata is None:
        tree["metadata"] = {}
        return []
    return [
        Problem(f"metadata.{each.path}", each.code, _reworded(each))
        for each in normalise(metadata_type(), metadata)
    ]


def _reworded(problem: Problem) -> str:
    is_unknown = problem.code == "unknown"
    return f'unknown field "metadata.{problem.path}"' if is_unknown else problem.message


def _problems(violations: list[Violation]) -> list[Problem]:
    unknown = sorted(each.path for each in violations if not each.fault)
    return [
        *(Problem(path, "unknown", f'unknown field "{path}"') for path in unknown),
        *(
            Problem(each.path, "format", coercion.format_violation(each))
            for each in violations
            if each.fault
        ),
    ]
