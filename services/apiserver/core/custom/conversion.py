"""Builds the ConversionReview for a CRD conversion webhook, and validates the response.

The webhook may change anything except an object's identity: of the metadata, only labels and
annotations.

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

GROUP: Final = "apiextensions.k8s.io"
VERSIONS: Final = ("v1", "v1beta1")
"""Supported ConversionReview versions; the first one that the webhook lists is used."""
_KIND: Final = "ConversionReview"
_FREE: Final = ("labels", "annotations")


def review(objects: Sequence[Json], wanted: str, uid: str, versions: Sequence[str]) -> Json:
    """Build the ConversionReview request for the desired apiVersion. Raises Unexplained."""
    known = [version for version in versions if version in VERSIONS]
    if not known:
        raise Unexplained("no supported conversion review versions")
    return {
        "kind": _KIND,
        "apiVersion": f"{GROUP}/{known[0]}",
        "request": {"uid": uid, "desiredAPIVersion": wanted, "objects": list(objects)},
    }


def failed(subject: str, why: str) -> Unexplained:
    """Return the error for a failed conversion of an object or list.

    `subject` is its kind as Go prints it: `example.com/v1, Kind=Thing`.
    """
    return Unexplained(f"conversion webhook for {subject} failed: {why}")


def converted(question: Json, answer: Json, subject: str, *, is_list: bool = False) -> list[Json]:
    """Return the response's objects, with their original metadata restored. Raises Unexplained."""
    request = question["request"]
    found = _answered(question, answer, subject)
    originals, wanted = request["objects"], request["desiredAPIVersion"]
    if len(found) != len(originals):
        count = f"returned {len(found)} objects, expected {len(originals)}"
        raise Unexplained(f"conversion webhook for {subject} {count}")
    for index, (before, after) in enumerate(zip(originals, found, strict=True)):
        if why := _wrong(before, after, wanted, index, is_list=is_list):
            raise Unexplained(f"conversion webhook for {subject} returned invalid {why}")
    return found


def _answered(question: Json, answer: Json, subject: str) -> list[Json]:
    response = answer.get("response")
    if question["apiVersion"].endswith("/v1"):
        given, wanted = _kind_of(answer), _kind_of(question)
        if given != wanted:
            raise failed(subject, f"expected webhook response of {wanted}, got {given}")
    if not isinstance(response, dict):
        raise failed(subject, "no response provided")
    asked, uid = question["request"]["uid"], response.get("uid") or ""
    if question["apiVersion"].endswith("/v1") and uid != asked:
        raise failed(subject, f'expected response.uid="{asked}", got "{uid}"')
    result = trees.members(response, "result")
    if result.get("status") != "Success":
        said = f"response.result.status was '{result.get('status') or ''}', not 'Success'"
        raise failed(subject, result.get("message") or said)
    return trees.items(response, "convertedObjects")


def _kind_of(obj: Json) -> str:
    group, _, version = trees.text(obj, "apiVersion").rpartition("/")
    return f"{group}/{version}, Kind={trees.text(obj, 'kind')}"


def _wrong(before: Json, after: Any, wanted: str, index: int, *, is_list: bool) -> str:
    """Validate a converted object and restore its metadata. Return the error, or ""."""
    item = f"{'converted ' if is_list else ''}object at index {index}"
    if not isinstance(after, dict):
        return f"{item}: Object 'Kind' is missing in '{golang.text(after)}'"
    if (version := trees.text(after, "apiVersion")) != wanted:
        return f"{item}: invalid groupVersion (expected {wanted}, received {version})"
    if (kind := trees.text(after, "kind")) != before["kind"]:
        return f"{item}: invalid kind (expected {before['kind']}, received {kind})"
    for name in ("name", "namespace", "UID"):
        was, is_ = (trees.text(obj, f"metadata.{name.lower()}") for obj in (before, after))
        if was != is_:
            where = item if is_list else "object"
            return f"{where}: must have the same {name}: {was} != {is_}"
    if why := _restored(before, after):
        return (
            f"metadata in {item.removeprefix('converted ')}: {why}"
            if is_list
            else (f"metadata: {why}")
        )
    return ""


def _restored(before: Json, after: Json) -> str:
    """Restore the original metadata, except labels and annotations. Return the error, or ""."""
    if "metadata" not in after:
        return "missing metadata in converted object"
    given, known = after["metadata"], before.get("metadata") or {}
    if not isinstance(given, dict):
        return f"invalid metadata of type {golang.type_of(given)} in converted object"
    kept = trees.without(known, *_FREE)
    for name in _FREE:
        found = given.get(name)
        if found is None:
            continue
        if why := _wrong_strings(name, found, known.get(name)):
            return why
        kept[name] = found
    after["metadata"] = kept
    return ""


def _wrong_strings(name: str, found: Any, known: Any) -> str:
    if not isinstance(found, dict):
        return f"invalid metadata.{name} of type {golang.type_of(found)} in converted object"
    for key, value in found.items():
        if not isinstance(value, str):
            given = golang.type_of(value)
            return f"metadata.{name}[{key}] must be a string, but is {given} in converted object"
    if found == known:
        return ""
    causes = (
        checks.labels("metadata.labels", found)
        if name == "labels"
        else checks.annotation_keys("metadata.annotation", found)
    )
    listed = [f"{cause.field}: {cause.message}" for cause in causes]
    return listed[0] if len(listed) == 1 else f"[{', '.join(listed)}]" if listed else ""
