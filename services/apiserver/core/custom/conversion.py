"""Builds the ConversionReview for a CRD conversion webhook, and validates the response.

The webhook must keep an object's kind, name, namespace and UID. In the metadata it may change only
labels and annotations; other changes there are undone. Failures are raised as Unexplained.

Source: Kubernetes staging/src/k8s.io/apiextensions-apiserver/pkg/apiserver/conversion/
webhook_converter.go.
"""

from collections.abc import Sequence
from typing import Any, Final

from pybernetes.machinery.errors import Unexplained
from pybernetes.machinery.resource import Json
from pybernetes.schema import golang

from .. import trees
from ..rules import checks
from ..webhooks import replies

GROUP: Final = "apiextensions.k8s.io"
VERSIONS: Final = ("v1", "v1beta1")
"""Supported ConversionReview versions; the first one that the webhook lists is used."""
_KIND: Final = "ConversionReview"
_MUTABLE_METADATA: Final = ("labels", "annotations")


def review(objects: Sequence[Json], desired: str, uid: str, versions: Sequence[str]) -> Json:
    """Build the ConversionReview request for the desired apiVersion. Raises Unexplained."""
    supported = [version for version in versions if version in VERSIONS]
    if not supported:
        raise Unexplained("no supported conversion review versions")
    return {
        "kind": _KIND,
        "apiVersion": f"{GROUP}/{supported[0]}",
        "request": {"uid": uid, "desiredAPIVersion": desired, "objects": list(objects)},
    }


def failed(subject: str, problem: str) -> Unexplained:
    """Return the error for a failed conversion of an object or list.

    `subject` is its kind as Go prints it: `example.com/v1, Kind=Thing`.
    """
    return Unexplained(f"conversion webhook for {subject} failed: {problem}")


def check_echo(response_review: Json, subject: str) -> None:
    """Raise Unexplained if a response repeats the request with a field of the wrong type."""
    try:
        replies.check_echo(response_review, _KIND)
    except ValueError as error:
        raise failed(subject, str(error)) from None


def converted(
    request_review: Json, response_review: Json, subject: str, *, is_list: bool = False
) -> list[Json]:
    """Return the response's objects, with their original metadata restored.

    `subject` names their kind in errors, as for `failed`. Raises Unexplained.
    """
    request = request_review["request"]
    converted_objects = _objects_in_response(request_review, response_review, subject)
    originals = request["objects"]
    desired = request["desiredAPIVersion"]
    if len(converted_objects) != len(originals):
        count = f"returned {len(converted_objects)} objects, expected {len(originals)}"
        raise Unexplained(f"conversion webhook for {subject} {count}")
    for index, original in enumerate(originals):
        converted_object = converted_objects[index]
        problem = _validate_and_restore(original, converted_object, desired, index, is_list=is_list)
        if problem:
            raise Unexplained(f"conversion webhook for {subject} returned invalid {problem}")
    return converted_objects


def _objects_in_response(request_review: Json, response_review: Json, subject: str) -> list[Json]:
    try:
        response_review = replies.parse(response_review, _KIND)
    except ValueError as error:
        raise failed(subject, str(error)) from None
    response = response_review.get("response")
    is_strict = request_review["apiVersion"].endswith("/v1")  # v1beta1 needs no kind or UID
    if is_strict:
        actual = trees.gvk_text(response_review)
        expected = trees.gvk_text(request_review)
        if actual != expected:
            raise failed(subject, f"expected webhook response of {expected}, got {actual}")
    if response is None:
        raise failed(subject, "no response provided")
    request_uid = request_review["request"]["uid"]
    uid = response.get("uid") or ""
    if is_strict and uid != request_uid:
        raise failed(subject, f'expected response.uid="{request_uid}", got "{uid}"')
    result = trees.dict_at(response, "result")
    if result.get("status") != "Success":
        fallback = f"response.result.status was '{result.get('status') or ''}', not 'Success'"
        raise failed(subject, result.get("message") or fallback)
    return trees.list_at(response, "convertedObjects")


def _validate_and_restore(
    original_object: Json, converted_object: Any, desired: str, index: int, *, is_list: bool
) -> str:
    """Validate a converted object and restore its metadata. Return the error, or ""."""
    item = f"{'converted ' if is_list else ''}object at index {index}"
    if not isinstance(converted_object, dict):
        return f"{item}: Object 'Kind' is missing in '{golang.text(converted_object)}'"
    if (version := trees.text_at(converted_object, "apiVersion")) != desired:
        return f"{item}: invalid groupVersion (expected {desired}, received {version})"
    if (kind := trees.text_at(converted_object, "kind")) != original_object["kind"]:
        return f"{item}: invalid kind (expected {original_object['kind']}, received {kind})"
    for name in ("name", "namespace", "UID"):
        old = trees.text_at(original_object, f"metadata.{name.lower()}")
        new = trees.text_at(converted_object, f"metadata.{name.lower()}")
        if old != new:
            where = item if is_list else "object"
            return f"{where}: must have the same {name}: {old} != {new}"
    if problem := _restore_metadata(original_object, converted_object):
        where = f"metadata in object at index {index}" if is_list else "metadata"
        return f"{where}: {problem}"
    return ""


def _restore_metadata(original_object: Json, converted_object: Json) -> str:
    """Restore the original metadata, except labels and annotations. Return the error, or ""."""
    if "metadata" not in converted_object:
        return "missing metadata in converted object"
    new_metadata = converted_object["metadata"]
    old_metadata = original_object.get("metadata") or {}
    if not isinstance(new_metadata, dict):
        return f"invalid metadata of type {golang.type_of(new_metadata)} in converted object"
    metadata = trees.without(old_metadata, *_MUTABLE_METADATA)
    for name in _MUTABLE_METADATA:
        value = new_metadata.get(name)
        if value is None:
            continue
        if problem := _check_string_map(name, value, old_metadata.get(name)):
            return problem
        metadata[name] = value
    converted_object["metadata"] = metadata
    return ""


def _check_string_map(name: str, string_map: Any, original: Any) -> str:
    """Return the error in a converted object's labels or annotations, or "" if they are valid."""
    if not isinstance(string_map, dict):
        return f"invalid metadata.{name} of type {golang.type_of(string_map)} in converted object"
    for key, value in string_map.items():
        if not isinstance(value, str):
            actual = golang.type_of(value)
            return f"metadata.{name}[{key}] must be a string, but is {actual} in converted object"
    if string_map == original:
        return ""
    causes = (
        checks.labels("metadata.labels", string_map)
        if name == "labels"
        else checks.annotation_keys("metadata.annotation", string_map)
    )
    messages = [f"{cause.field}: {cause.message}" for cause in causes]
    return checks.aggregate(messages) if messages else ""
