"""Errors for a patched object that no longer decodes as its kind, in Go's wording.

Source: Kubernetes staging/src/k8s.io/apiserver/pkg/endpoints/handlers/patch.go and
staging/src/k8s.io/apimachinery/pkg/runtime/converter.go.
"""

import re

from pybernetes.machinery.causes import Cause
from pybernetes.machinery.errors import Invalid

from ..rules import checks

_MISMATCH = re.compile(
    r"json: cannot unmarshal (?P<actual>\w+)(?: .*)? into Go struct field .*"
    r" of type (?P<expected>.+)"
)
"""Matches the message of Go's JSON decoder for a value of the wrong type.

Example: `json: cannot unmarshal string into Go struct field Spec.replicas of type int32`.
"""
_GO_KINDS = {"array": "slice", "object": "map", "number": "int64"}


def invalid_patch(value: str, detail: str) -> Invalid:
    """Return the Invalid error for a patch; `value` is the patch or the patched object."""
    cause: Cause = checks.invalid("patch", value, detail)
    # The usual form is `KIND "NAME" is invalid`; this error has neither a kind nor a name.
    return Invalid(f' "" is invalid: {cause.field}: {cause.message}', [cause])


def reword_mismatch(detail: str) -> str:
    """Reword a JSON type mismatch as a strategic merge patch reports it."""
    match = _MISMATCH.match(detail)
    if match is None:
        return detail
    actual = _GO_KINDS.get(match["actual"], match["actual"])
    expected = match["expected"]
    if expected.startswith("[]"):
        return f"cannot restore slice from {actual}"
    if expected.startswith("map["):
        return f"cannot restore map from {actual}"
    if "." in expected:  # a type from a package, such as `v1.PodSpec`
        return f"cannot restore struct from: {actual}"
    if actual == "int64" and expected == "string":
        return "cannot convert int64 to string"
    return f"unrecognized type: {expected}"
