"""Parses the reviews that webhooks return.

The tables list the fields that we read, for `unmarshal`.
"""

from typing import Any, Final

from pybernetes.formats.go_json import unmarshal
from pybernetes.machinery.resource import Json

from .. import trees

STATUS: Final = {
    "kind": str,
    "apiVersion": str,
    "status": str,
    "message": str,
    "reason": str,
    "metadata": {"resourceVersion": str, "continue": str, "remainingItemCount": int},
    "code": int,
    "details": {
        "name": str,
        "group": str,
        "kind": str,
        "uid": str,
        "causes": [{"reason": str, "message": str, "field": str}],
        "retryAfterSeconds": int,
    },
}
_ADMISSION: Final = {
    "uid": str,
    "allowed": bool,
    "status": STATUS,
    "patch": bytes,
    "patchType": str,
    "auditAnnotations": {str: str},
    "warnings": [str],
}
_CONVERSION: Final = {"uid": str, "convertedObjects": [object], "result": STATUS}
_USER: Final = {"username": str, "uid": str, "groups": [str], "extra": {str: [str]}}
_TOKEN: Final = {"authenticated": bool, "user": _USER, "audiences": [str], "error": str}
_ACCESS: Final = {"allowed": bool, "denied": bool, "reason": str, "evaluationError": str}
_IMAGE: Final = {"allowed": bool, "reason": str, "auditAnnotations": {str: str}}
_REVIEWS: Final[dict[str, tuple[str, Json]]] = {
    "AdmissionReview": ("admission.k8s.io/v1", {"response": _ADMISSION}),
    "ConversionReview": ("apiextensions.k8s.io/v1", {"response": _CONVERSION}),
    "TokenReview": ("authentication.k8s.io/v1", {"status": _TOKEN}),
    "SubjectAccessReview": ("authorization.k8s.io/v1", {"status": _ACCESS}),
    "ImageReview": ("imagepolicy.k8s.io/v1alpha1", {"status": _IMAGE}),
}
"""For each kind of review, its apiVersion and its fields."""
_TYPE: Final = {"kind": str, "apiVersion": str}
_KIND: Final = {"group": str, "version": str, "kind": str}
_RESOURCE: Final = {"group": str, "version": str, "resource": str}
_REQUESTS: Final = {
    "AdmissionReview": {
        "uid": str,
        "kind": _KIND,
        "resource": _RESOURCE,
        "subResource": str,
        "requestKind": _KIND,
        "requestResource": _RESOURCE,
        "requestSubResource": str,
        "name": str,
        "namespace": str,
        "operation": str,
        "userInfo": _USER,
        "dryRun": bool,
    },
    "ConversionReview": {"uid": str, "desiredAPIVersion": str, "objects": [object]},
}


def parse(document: Any, kind: str) -> Json:
    """Return a review without its unknown and null fields. Raises ValueError."""
    api_version, shape = _REVIEWS[kind]
    # Like Kubernetes, ignore the case of the keys when looking for the type.
    declared = unmarshal(document, _TYPE, folds_case=True)
    is_known_version = declared.get("apiVersion", "") in ("", api_version, f"{api_version}beta1")
    if not is_known_version or declared.get("kind", "") not in ("", kind):
        actual = trees.gvk_text(declared)
        raise ValueError(f"expected webhook response of {api_version}, Kind={kind}, got {actual}")
    review: Json = unmarshal(document, _TYPE | shape)
    return review


def check_echo(document: Any, kind: str) -> None:
    """Raise ValueError if an AdmissionReview or ConversionReview has an ill-typed `request`.

    Nobody uses the request that a webhook sends back, but Kubernetes decodes it.
    """
    unmarshal(document, {"request": _REQUESTS[kind]})
