"""Applies a JSON patch, a merge patch or a strategic merge patch to an object.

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
from pybernetes.schema import golang, opaque, opaque_patches
from pybernetes.schema.managed import without_managers
from pybernetes.schema.merge import MalformedPatchError, strategic_merge
from pybernetes.schema.merge_lists import ListsOfListsError
from pybernetes.schema.nulls import has_empty_list, with_nulls
from pybernetes.schema.types import Type

from ..core import trees
from ..core.resource import Strategy
from ..core.rules import checks
from ..core.writing.patch_errors import invalid_patch, reword_mismatch
from ..wire import json_bodies
from ..wire.decode import Decoded, FieldValidation, normalised, tree_of
from ..wire.json_bodies import JsonError, StrictError

_MANAGED_FIELDS: Final = "metadata.managedFields"
_GO_OBJECT_TYPE: Final = "map[string]interface {}"
_STRING_MEMBERS: Final = ("op", "path", "from")
"""The members of a JSON Patch operation that must be strings."""


class PatchType(Enum):
    """The patch types, by media type."""

    JSON = "application/json-patch+json"
    MERGE = "application/merge-patch+json"
    STRATEGIC = "application/strategic-merge-patch+json"
    APPLY = "application/apply-patch+yaml"


def patch_type(media_type: str, *, supports_strategic: bool = True) -> PatchType:
    """Return the type of a patch. Raises UnsupportedMediaType.

    Every built-in kind supports strategic merge patches, and no custom resource does.
    """
    supported = [
        type_ for type_ in PatchType if supports_strategic or type_ is not PatchType.STRATEGIC
    ]
    for type_ in supported:
        if type_.value == media_type:
            return type_
    accepted = ", ".join(type_.value for type_ in supported)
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

    def __init__(self, request: PatchRequest, schema: Type) -> None:
        """Raises BadRequest if the body is malformed."""
        self._patch_type = request.type
        self._schema = schema
        self._changes, self._strict_errors = _parse_patch(request)
        if self._changes and opaque.occurs_in(schema):
            self._keep_texts(request.body)

    def _keep_texts(self, body: bytes) -> None:
        """Parse the patch again, so that opaque values get their spelling from it."""
        try:
            json_bodies.check_text_depth(body)
        except JsonError as error:
            raise BadRequest(f"error decoding patch: {error}") from None
        if self._patch_type is PatchType.JSON:
            self._changes = opaque_patches.load_json_patch(body)
        elif self._patch_type is PatchType.MERGE:
            self._changes = opaque_patches.load_merge_patch(body)

    def apply_to(
        self, old: Json, validation: FieldValidation, strategy: Strategy, manager: str
    ) -> Decoded:
        """Return a patched copy of `old`, normalised to its stored form, with any warnings.

        `manager` is the request's field manager.
        """
        is_strategic = self._patch_type is PatchType.STRATEGIC
        merged = self._merge_into(old)
        managed_fields = trees.at(old, _MANAGED_FIELDS)

        def make_error(why: str) -> Invalid:
            if is_strategic:
                return invalid_patch(golang.text(self._changes), reword_mismatch(why))
            return invalid_patch(orjson.dumps(merged).decode(), why)

        if is_strategic:
            merged = strategy.after_strategic_merge(
                self._schema, merged, old, self._changes, manager
            )
            # Kubernetes does not check these two in a strategic merge patch, so clients may send
            # any values.
            merged = trees.without(merged, "apiVersion", "kind")
        # managedFields are half of an object's size and are never modified in place. Unless the
        # patch touched them, they are neither copied nor normalised, but put back at the end.
        keeps_managed_fields = (
            managed_fields and trees.at(merged, _MANAGED_FIELDS) is managed_fields
        )
        to_copy = without_managers(merged) if keeps_managed_fields else merged
        patched = _deep_copy(to_copy)  # this also checks the depth
        if not is_strategic and opaque.occurs_in(self._schema):
            patched = opaque_patches.copy_of_patched(self._schema, to_copy)
        is_custom_resource = self._schema.handling is not None
        if is_custom_resource:
            _check_custom_version(patched, self._schema)
        try:
            patched = tree_of(patched, self._schema)  # checks that it is an object of this kind
        except BadRequest as error:
            raise make_error(error.message) from None
        strict_errors = () if validation is FieldValidation.IGNORE else self._strict_errors
        unchanged = unchanged_members(merged, old)
        decoded = normalised(
            patched,
            self._schema,
            validation,
            repeated=strict_errors,
            make_error=make_error,
            unchanged=unchanged,
        )
        if is_strategic and decoded.warnings:
            # Kubernetes sorts the warnings about unknown fields. The warnings about duplicate
            # fields stay first, in their original order.
            duplicates = {error.message for error in strict_errors}
            decoded.warnings.sort(key=lambda text: "" if text in duplicates else text)
        if keeps_managed_fields:
            decoded.tree["metadata"]["managedFields"] = managed_fields
        return decoded

    def _merge_into(self, tree: Json) -> Any:
        """Return the patched tree, which shares its unchanged parts with `tree`."""
        # Kubernetes patches the object as Go encodes it, where some unset fields and empty lists
        # are null. A JSON patch can refer to those nulls. A merge needs them only in place of an
        # empty list, which would otherwise look as if the client had sent it.
        if self._patch_type is PatchType.JSON or has_empty_list(without_managers(tree)):
            tree = with_nulls(self._schema, tree, is_stored=True)
        match self._patch_type:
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
    version = trees.text_at(patched, "apiVersion")
    if version and version != type_.api_version:
        group = version.rpartition("/")[0]
        resource = Resource(
            group, version="", kind=trees.text_at(patched, "kind"), plural="", namespaced=False
        )
        cause = checks.invalid("apiVersion", version, f"must be {type_.api_version}")
        raise errors.invalid(resource, trees.name_of(patched), [cause])


def unchanged_members(new: Any, old: Json) -> list[str]:
    """Return which of `spec` and `status` a patch left alone, and so need no normalising."""
    unchanged = []
    for name in ("spec", "status"):
        before = old.get(name)
        if not before:
            continue
        after = trees.at(new, name)
        # The JSON is compared, because `True == 1` in Python.
        if after is before or orjson.dumps(after) == orjson.dumps(before):
            unchanged.append(name)
    return unchanged


def _deep_copy(patched: Any) -> Json:
    """Return a deep copy. Raises BadRequest if the tree is too deep."""
    try:
        encoded = json_bodies.check(patched, size=0)  # size 0 skips the limit on the value count
    except JsonError as error:
        raise BadRequest(str(error)) from None
    # To test the depth, `check` has encoded the tree inside this many pairs of brackets.
    margin = json_bodies.DEPTH_MARGIN
    copied: Json = orjson.loads(memoryview(encoded)[margin:-margin])
    return copied


def _parse_patch(request: PatchRequest) -> tuple[Any, list[StrictError]]:
    """Parse a patch. Also return the errors for its duplicate and unknown fields.

    The request's `fieldValidation` decides later whether those are errors, warnings or ignored.
    """
    is_json_patch = request.type is PatchType.JSON
    prefix = "" if request.type is PatchType.STRATEGIC else "error decoding patch: "
    try:
        changes = json_bodies.load(request.body)
        encoded = json_bodies.check(changes, len(request.body))
        candidates = json_bodies.strict_errors(request.body, encoded)
    except JsonError as error:
        raise BadRequest(f"{prefix}{error}") from None
    expected_class = list if is_json_patch else dict
    go_type = "[]handlers.jsonPatchOp" if is_json_patch else _GO_OBJECT_TYPE
    if changes is None:
        changes = expected_class()
    if not isinstance(changes, expected_class):
        actual = json_bodies.go_type(changes)
        raise BadRequest(f"{prefix}json: cannot unmarshal {actual} into Go value of type {go_type}")
    # The other candidates are errors only if the schema turns out to lack the field.
    duplicates = [error for error in candidates if error.is_certain]
    if not is_json_patch:
        return changes, duplicates
    messages = [error.message for error in duplicates]
    for index, operation in enumerate(changes):
        messages += [f'unknown field "[{index}].{name}"' for name in _unknown_members(operation)]
    return changes, [StrictError(f"json patch {message}", is_certain=True) for message in messages]


def _unknown_members(operation: Any) -> list[str]:
    """Return the unknown members of a JSON Patch operation. Raises BadRequest if malformed."""
    if not isinstance(operation, dict):
        actual = json_bodies.go_type(operation)
        raise BadRequest(
            f"error decoding patch: json: cannot unmarshal {actual} into Go value of type "
            "handlers.jsonPatchOp"
        )
    for name in _STRING_MEMBERS:
        value = operation.get(name)
        if value is not None and not isinstance(value, str):
            actual = json_bodies.go_type(value)
            raise BadRequest(
                f"error decoding patch: json: cannot unmarshal {actual} into Go struct field "
                f"jsonPatchOp.{name} of type string"
            )
    return [name for name in operation if name not in (*_STRING_MEMBERS, "value")]
