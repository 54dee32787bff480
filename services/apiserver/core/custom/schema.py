"""The schema of one CRD version, applied to its custom resources.

`Structural` ties together pruning and defaulting (`coercion`), validation, CEL rules (`rules`) and
server-side apply (`ownership`). Validation runs a fast test first (`values`), and explains the
errors only if that fails. Each part is compiled on first use, and is None if the schema
does not need it.

Source: Kubernetes staging/src/k8s.io/apiextensions-apiserver/pkg: apiserver/
customresource_handler.go and registry/customresource/{strategy,status_strategy}.go.
"""

from collections.abc import Iterator
from functools import cached_property
from typing import TYPE_CHECKING, Any

from pybernetes.machinery.causes import Cause
from pybernetes.machinery.resource import Json
from pybernetes.schema.normalise import normalise as normalise_as_type
from pybernetes.schema.shapes import Shape
from pybernetes.schema.types import Problem

from .. import request_notes
from . import coercion, list_and_embedded_checks, ownership, values
from .coercion import Coerce, Mode, Violation
from .faults import faults as explain_errors
from .ownership import metadata_type
from .rule_lookup import has_rules

if TYPE_CHECKING:
    from .rules import Rules

_STATUS = "status"


class Structural:
    """Prunes, defaults and validates custom resources by their CRD's structural schema.

    Implements `pybernetes.schema.custom.Handling`. A `tree` is changed in place. Pruning and
    defaulting collect `Violation`s, which the caller receives as `Problem`s.
    """

    def __init__(self, schema: Json) -> None:
        self._schema = schema

    def normalise(self, tree: Json) -> list[Problem]:
        """Prune and default a request's object. Return the problems, with unknown fields sorted."""
        problems = _normalise_metadata(tree)
        violations: list[Violation] = []
        if self._coerce_request is not None:
            self._coerce_request(tree, violations)
        return [*problems, *_as_problems(violations)] if violations else problems

    def restore(self, tree: Json) -> None:
        """Prune and default, in place, an object that was stored under an older schema."""
        if self._coerce_stored is not None:
            self._coerce_stored(tree, [])

    def prune(self, tree: Json) -> list[Problem]:
        """Prune a converted object to this version's schema, without defaulting.

        Unknown fields are dropped silently. All other problems are returned.
        """
        problems = _normalise_metadata(tree)
        violations: list[Violation] = []
        if self._coerce_converted is not None:
            self._coerce_converted(tree, violations)
        return [
            problem
            for problem in (*problems, *_as_problems(violations))
            if problem.code != "unknown"
        ]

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
            yield from self._rules.validate(obj, schema_errors=schema_errors)

    def validate_update(self, new: Json, old: Json, *, is_status: bool) -> Iterator[Cause]:
        """Validate an update, with ratcheting: an invalid value is accepted if it is unchanged.

        A CEL rule that such a value violates adds a warning to the response.
        """
        schema_errors = tuple(self._update_schema_errors(new, old, is_status=is_status))
        yield from schema_errors
        if self._rules is not None:
            ratcheted: list[Cause] = []
            yield from self._rules.validate(
                new, old, schema_errors=schema_errors, ratcheted=ratcheted
            )
            for cause in ratcheted:
                request_notes.warn(f"{cause.field}: {cause.message}")

    def _schema_errors(self, obj: Json) -> Iterator[Cause]:
        if self._is_valid is not None and not self._is_valid(obj):
            yield from explain_errors(self._schema, obj)
        yield from _run_check(self._embedded_check, obj)
        yield from _run_check(self._uniqueness_check, obj)

    def _update_schema_errors(self, new: Json, old: Json, *, is_status: bool) -> Iterator[Cause]:
        if not is_status:
            if self._is_valid is not None and not self._is_valid(new):
                yield from explain_errors(self._schema, new, old)
            yield from _run_check(self._embedded_check, new)
        elif _STATUS in new and self._is_valid_status and not self._is_valid_status(new[_STATUS]):
            schema = self._schema["properties"][_STATUS]
            old_status = old.get(_STATUS)
            yield from explain_errors(schema, new[_STATUS], old_status, root_field=_STATUS)
        duplicates = _run_check(self._uniqueness_check, new)
        # Duplicates are tolerated if the stored object already has any.
        if duplicates and not _run_check(self._uniqueness_check, old):
            yield from duplicates

    @cached_property
    def _coerce_request(self) -> Coerce | None:
        return coercion.compile_schema(self._schema, Mode(), is_root=True)

    @cached_property
    def _coerce_stored(self) -> Coerce | None:
        return coercion.compile_schema(self._schema, Mode(is_lenient=True), is_root=True)

    @cached_property
    def _coerce_converted(self) -> Coerce | None:
        return coercion.compile_schema(self._schema, Mode(fills_defaults=False), is_root=True)

    @cached_property
    def _is_valid(self) -> values.Test | None:
        return values.compile_schema(self._schema)

    @cached_property
    def _is_valid_status(self) -> values.Test | None:
        status = (self._schema.get("properties") or {}).get(_STATUS)
        return None if status is None else values.compile_schema(status)

    @cached_property
    def _rules(self) -> "Rules | None":
        if not has_rules(self._schema):
            return None
        from .rules import Rules  # lazy: imports all of CEL, which few kinds need

        return Rules(self._schema)

    @cached_property
    def _embedded_check(self) -> list_and_embedded_checks.Check | None:
        """The check of the objects that are marked `x-kubernetes-embedded-resource`."""
        return list_and_embedded_checks.compile_embedded(self._schema)

    @cached_property
    def _uniqueness_check(self) -> list_and_embedded_checks.Check | None:
        """The check for duplicates in lists whose `x-kubernetes-list-type` is `set` or `map`."""
        return list_and_embedded_checks.compile_uniqueness(self._schema)


def _run_check(check: list_and_embedded_checks.Check | None, obj: Any) -> list[Cause]:
    causes: list[Cause] = []
    if check is not None:
        check(obj, "", causes)  # "" is the path of the root; errors are appended to `causes`
    return causes


def _normalise_metadata(tree: Json) -> list[Problem]:
    """Normalize an object's metadata as ObjectMeta."""
    if "metadata" not in tree:
        return []
    metadata = tree["metadata"]
    if metadata is None:
        tree["metadata"] = {}
        return []
    return [
        Problem(f"metadata.{problem.path}", problem.code, _metadata_message(problem))
        for problem in normalise_as_type(metadata_type(), metadata)
    ]


def _metadata_message(problem: Problem) -> str:
    is_unknown = problem.code == "unknown"
    return f'unknown field "metadata.{problem.path}"' if is_unknown else problem.message


def _as_problems(violations: list[Violation]) -> list[Problem]:
    """Convert violations to problems, with the unknown fields first, in sorted order."""
    unknown = [violation for violation in violations if violation.is_unknown_field]
    unknown.sort(key=lambda violation: (violation.is_of_embedded, violation.path))
    problems = [Problem(each.path, "unknown", f'unknown field "{each.path}"') for each in unknown]
    for violation in violations:
        if not violation.is_unknown_field:
            problems.append(Problem(violation.path, "format", coercion.format_violation(violation)))
    return problems
