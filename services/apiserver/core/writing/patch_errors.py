"""Errors for a patched object that no longer decodes as its kind, in Go's wording.

Source: Kubernetes staging/src/k8s.io/apiserver/pkg/endpoints/handlers/patch.go and
staging/src/k8s.io/apimachinery/pkg/runtime/converter.go.
"""

import re

from pybernetes.machinery.causes import Cause
from pybernetes.machinery.errors import Invalid

from ..rules import checks

_MISMATCH = re.compile(r"json: cannot unmarshal (\w+)(?: .*)? into Go struct field .* of type (.+)")
_KINDS = {"array": "slice", "object": "map", "number": "int64"}


def refusal(shown: str, why: str) -> Invalid:
    """Return the Invalid error for a patch; `value` is the patch or the patched object."""
    found: Cause = checks.invalid("patch", shown, why)
    return Invalid(f' "" is invalid: {found.field}: {found.message}', [found])


def converted(why: str) -> str:
    """Reword a JSON type mismatch as a strategic merge patch reports it."""
    found = _MISMATCH.match(why)
    if found is None:
        return why
    given, wanted = _KINDS.get(found[1], found[1]), found[2]
    if wanted.startswith("[]"):
        return f"cannot restore slice from {given}"
    if wanted.startswith("map["):
        return f"cannot restore map from {given}"
    if "." in wanted:
        return f"cannot restore struct from: {given}"
    if given == "int64" and wanted == "string":
        return "cannot convert int64 to string"
    return f"unrecognized type: {wanted}"
