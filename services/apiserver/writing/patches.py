"""Applies a patch request to an object.

Source: Kubernetes staging/src/k8s.io/apiserver/pkg/endpoints/handlers/patch.go.
"""

from enum import Enum
from typing import Any, Final

import orjson

from pybernetes.machinery import errors
from pybernetes.machinery import patch as machinery_patch
from pybernetes.machinery.errors import BadRequest, Invalid, Unexplained, UnsupportedMediaType
from pybernetes.machinery.resource import Json, Resource
from pybernetes.primitives.dataclass import dataclass
from pybernetes.schema import golang
from pybernetes.schema.managed import without_managers
from pybernetes.schema.merge import MalformedPatchError, strategic_merge
from pybernetes.schema.merge_lists import ListsOfListsError
from pybernetes.schema.nulls import with_nulls
from pybernetes.schema.types import Type

from ..core import trees
from ..core.resource import Strategy
from ..core.rules import checks
from ..core.writing.patch_errors import converted
from ..core.writing.patch_errors import refusal as refused
from ..wire import json_bodies
from ..wire.decode import Decoded, FieldValidation, normalised, tree_of
from ..wire.json_bodies import JsonError

_ENTRIES: Final = "metadata.managedFields"


class PatchType(Enum):
    """The patch types, by media type."""

    JSON = "application/json-patch+json"
    MERGE = "application/merge-patch+json"
    STRATEGIC = "application/strategic-merge-patch+json"
    APPLY = "application/apply-patch+yaml"


def patch_type(media_type: str, *, is_strategic: bool = True) -> PatchType:
    """Return the type of a patch. Raises UnsupportedMediaType.

    `is_strategic`: strategic merge patch is supported, as for every built-in kind.
    """
    supported = [each for each in PatchType if is_strategic or each is not PatchType.STRATEGIC]
    for each in supported:
        if each.value == media_type:
            return each
    accepted = ", ".join(each.value for each in supported)
    raise UnsupportedMediaType(
        "the body of the request was in an unknown format - accepted media types include: "
        + accepted
    )


@dataclass(frozen=True, slots=True)
class PatchRequest:
    """An unparsed patch and its type."""

    type: PatchType
    body: bytes


class Patch:
    """A patch that can be applied to an object of a type."""

    def __init__(self, request: PatchRequest, type_: Type) -> None:
        """Raises BadRequest if the body is malformed."""
        self._type = request.type
        self._schema = type_
        self._changes, self._strict_errors = _read(request)

    def decoded(
        self, old: Json, validation: FieldValidation, strategy: Strategy, manager: str
    ) -> Decoded:
        """Return the patched object, ready for its strategy. Raises BadRequest or Invalid."""
        is_strategic = self._type is PatchType.STRATEGIC
        shared = self._merged(old)
        entries = trees.at(old, _ENTRIES)

        def make_error(why: str) -> Invalid:
            if is_strategic:
                return refused(golang.text(self._changes), converted(why))
            return refused(orjson.dumps(shared).decode(), why)

        if is_strategic:
            shared = strategy.after_strategic_merge(
                self._schema, shared, old, self._changes, manager
            )
            # Its result is not decoded by kind, so clients send any.
            shared = trees.without(shared, "apiVersion", "kind")
        # managedFields are half of an object, and are never modified in place
        keeps_entries = entries and trees.at(shared, _ENTRIES) is entries
        patched = _copy(without_managers(shared) if keeps_entries else shared)
        if self._schema.handling is not None:
            _check_custom_version(patched, self._schema)
        try:
            patched = tree_of(patched, self._schema)
        except BadRequest as error:
            raise make_error(error.message) from None
        strict_errors = () if validation is FieldValidation.IGNORE else self._strict_errors
        unchanged = unchanged_members(shared, old)
        decoded = normalised(
            patched, self._schema, validation, strict_errors, make_error, unchanged
        )
        if is_strategic:  # Kubernetes sorts its unknown fields
            decoded.warnings.sort(key=lambda text: text if text.startswith("unknown") else "")
        if keeps_entries:
            decoded.tree["metadata"]["managedFields"] = entries
        return decoded

    def _merged(self, tree: Json) -> Any:
        """Return the patched tree, which shares its unchanged parts with `tree`."""
        # A stored empty list is null, or else a merge would seem to send it.
        if self._type is PatchType.JSON or b":[]" in orjson.dumps(without_managers(tree)):
            tree = with_nulls(self._schema, tree, is_stored=True)
        match self._type:
            case PatchType.JSON:
                return machinery_patch.apply_json_patch(tree, self._changes)
            case PatchType.MERGE:
                return machinery_patch.merge(tree, self._changes)
            case PatchType.STRATEGIC:
                try:
                    return strategic_merge(self._schema, tree, self._changes)
                except MalformedPatchError as error:
                    raise BadRequest(str(error)) from None
                except ListsOfListsError:
                    raise machinery_patch.not_applicable() from None
                except ValueError as error:
                    raise Unexplained(str(error)) from None
            case PatchType.APPLY:
                raise AssertionError("server-side apply is not handled as a plain patch")


def _check_custom_version(patched: Json, type_: Type) -> None:
    """Raise Invalid if a patch gives a custom resource another apiVersion."""
    version = trees.text(patched, "apiVersion")
    if version and version != type_.api_version:
        resource = Resource(version.rpartition("/")[0], "", trees.text(patched, "kind"), "", False)
        cause = checks.invalid("apiVersion", version, f"must be {type_.api_version}")
        raise errors.invalid(resource, trees.name_of(patched), [cause])


def unchanged_members(new: Any, old: Json) -> list[str]:
    """Return which of `spec` and `status` a patch left as the same JSON: `true` is not `1`."""
    return [
        name
        for name in ("spec", "status")
        if (before := old.get(name))
        and (
            (after := trees.at(new, name)) is before or orjson.dumps(after) == orjson.dumps(before)
        )
    ]


def _copy(patched: Any) -> Json:
    """Return a deep copy. Raises BadRequest if the tree is too deep."""
    try:
        written = json_bodies.check(patched, 0)
    except JsonError as error:
        raise BadRequest(str(error)) from None
    margin = json_bodies.DEPTH_MARGIN  # the brackets that `check` added
    copied: Json = orjson.loads(memoryview(written)[margin:-margin])
    return copied


def _read(request: PatchRequest) -> tuple[Any, list[str]]:
    """Parse a patch; return it with its strict decoding errors."""
    is_json = request.type is PatchType.JSON
    prefix = "" if request.type is PatchType.STRATEGIC else "error decoding patch: "
    try:
        changes = json_bodies.load(request.body)
        written = json_bodies.check(changes, len(request.body))
        candidates = json_bodies.strict_errors(request.body, written)
    except JsonError as error:
        raise BadRequest(f"{prefix}{error}") from None
    expected, type_ = (list, "[]handlers.jsonPatchOp") if is_json else (dict, _OBJECT)
    if changes is None:
        changes = expected()
    if not isinstance(changes, expected):
        actual = json_bodies.go_type(changes)
        raise BadRequest(f"{prefix}json: cannot unmarshal {actual} into Go value of type {type_}")
    strict_errors = [each for each in candidates if each.startswith("duplicate")]
    if not is_json:
        return changes, strict_errors
    for at, operation in enumerate(changes):
        strict_errors += [f'unknown field "[{at}].{name}"' for name in _unknown_members(operation)]
    return changes, [f"json patch {message}" for message in strict_errors]


_OBJECT: Final = "map[string]interface {}"
_MEMBERS: Final = ("op", "path", "from")


def _unknown_members(operation: Any) -> list[str]:
    """Return the unknown members of a JSON Patch operation. Raises BadRequest if malformed."""
    if not isinstance(operation, dict):
        actual = json_bodies.go_type(operation)
        raise BadRequest(
            f"error decoding patch: json: cannot unmarshal {actual} into Go value of type "
            "handlers.jsonPatchOp"
        )
    for name in _MEMBERS:
        value = operation.get(name)
        if value is not None and not isinstance(value, str):
            actual = json_bodies.go_type(value)
            raise BadRequest(
                f"error decoding patch: json: cannot unmarshal {actual} into Go struct field "
                f"jsonPatchOp.{name} of type string"
            )
    return [name for name in operation if name not in (*_MEMBERS, "value")]
