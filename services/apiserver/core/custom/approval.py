"""The API approval annotation that CRDs in Kubernetes' own groups must have.

Source: Kubernetes staging/src/k8s.io/apiextensions-apiserver/pkg/apihelpers/helpers.go and
pkg/controller/apiapproval.
"""

from collections.abc import Mapping
from typing import Final, NamedTuple

from pybernetes.formats.urls import urlsplit

from ..rules import checks
from ..rules.checks import Causes

ANNOTATION: Final = "api-approved.kubernetes.io"
CONDITION: Final = "KubernetesAPIApprovalPolicyConformant"

_FIELD: Final = f"metadata.annotations[{ANNOTATION}]"
_SEE: Final = "see https://github.com/kubernetes/enhancements/pull/1111"
_NEEDED: Final = f'protected groups must have approval annotation "{ANNOTATION}"'


class ApprovalCondition(NamedTuple):
    """The content of the condition that says whether a CRD is approved."""

    status: str
    reason: str
    message: str


def is_protected(group: str) -> bool:
    """Return whether a group needs an approval."""
    return f".{group}".endswith((".k8s.io", ".kubernetes.io"))


def approval_condition(annotations: Mapping[str, str]) -> ApprovalCondition:
    """Return the condition that a CRD with these annotations should have."""
    text = annotations.get(ANNOTATION) or ""
    if not text:
        return ApprovalCondition("False", "MissingAnnotation", f"{_NEEDED}, {_SEE}")
    if text.startswith("unapproved"):
        return ApprovalCondition("False", "UnapprovedAnnotation", f'not approved: "{text}"')
    try:
        url = urlsplit(text)
    except ValueError:
        url = urlsplit("")
    if url.scheme and url.netloc:
        return ApprovalCondition("True", "ApprovedAnnotation", f"approved in {text}")
    either = 'with either a URL or a reason starting with "unapproved"'
    return ApprovalCondition("False", "InvalidAnnotation", f"{_NEEDED} {either}, {_SEE}")


def check(group: str, new: Mapping[str, str], old: Mapping[str, str] | None = None) -> Causes:
    """Validate the approval annotation, unless the update leaves its state unchanged."""
    if not is_protected(group):
        return
    _, reason, message = approval_condition(new)
    if old is not None and approval_condition(old).reason == reason:
        return
    if reason == "MissingAnnotation":
        yield checks.required(_FIELD, message)
    elif reason == "InvalidAnnotation":
        yield checks.invalid(_FIELD, new[ANNOTATION], message)
