"""Builds AdmissionReview requests, and interprets the responses.

Source: Kubernetes staging/src/k8s.io/apiserver/pkg/admission/plugin/webhook/request and
.../webhook/errors.
"""

from collections.abc import Mapping, Sequence
from typing import Final

import orjson

from pybernetes.formats.go_json import unmarshal
from pybernetes.machinery import errors
from pybernetes.machinery.errors import ApiError
from pybernetes.machinery.resource import Json, Resource
from pybernetes.primitives.dataclass import dataclass
from pybernetes.schema import opaque

from ..resource import Requester
from . import replies

GROUP: Final = "admission.k8s.io"
KIND: Final = "AdmissionReview"
VERSIONS: Final = ("v1", "v1beta1")
JSON_PATCH: Final = "JSONPatch"
REFUSED_CODE_MIN: Final = 400


@dataclass(frozen=True, slots=True)
class Kind:
    """The group, version and kind of a request's object. For `deployments/scale`, it is a Scale."""

    group: str
    version: str
    kind: str


def version_of(webhook: Json) -> str:
    """Return the first of a webhook's review versions that we support. Raises ValueError."""
    for version in webhook.get("admissionReviewVersions") or ():
        if version in VERSIONS:
            return str(version)
    raise ValueError(
        "could not create admission objects: "
        f"webhook does not accept known AdmissionReview versions ({', '.join(VERSIONS)})"
    )


def resource_fields(resource: Resource, kind: Kind, subresource: str, prefix: str = "") -> Json:
    """Return a review's `kind`, `resource` and `subResource` fields.

    With the `prefix` "request", they are named `requestKind` and so on. Those describe the client's
    original request, whereas the plain ones describe the version that the webhook gets.
    """
    kind_key = "requestKind" if prefix else "kind"
    resource_key = "requestResource" if prefix else "resource"
    subresource_key = "requestSubResource" if prefix else "subResource"
    fields: Json = {
        kind_key: {"group": kind.group, "version": kind.version, "kind": kind.kind},
        resource_key: {
            "group": resource.group,
            "version": resource.version,
            "resource": resource.plural,
        },
    }
    if subresource:
        fields[subresource_key] = subresource
    return fields


def user_info(user: Requester | None) -> Json:
    """Return the request's UserInfo."""
    if user is None:  # the server itself
        return {"username": "system:apiserver", "groups": ["system:masters"]}
    fields: Json = {"username": user.name, "uid": user.uid, "groups": list(user.groups)}
    fields["extra"] = {key: list(values) for key, values in user.extra}
    return {key: value for key, value in fields.items() if value}


def review(version: str, uid: str, request: Json) -> bytes:
    """Encode an AdmissionReview request."""
    tree = {"kind": KIND, "apiVersion": f"{GROUP}/{version}", "request": {"uid": uid, **request}}
    return opaque.dumps(tree)


@dataclass(frozen=True, slots=True)
class Verdict:
    """A parsed webhook response."""

    is_allowed: bool
    status: Json
    """The Status of a denial."""
    patch: Sequence[Json]
    warnings: Sequence[str]
    annotations: Mapping[str, str]
    """Audit annotations."""


def verdict(version: str, uid: str, body: Json, *, is_mutating: bool) -> Verdict:
    """Parse an AdmissionReview response. Raises ValueError if it is invalid."""
    body = replies.parse(body, KIND)
    response = body.get("response")
    if response is None:
        raise ValueError("webhook response was absent")
    if version == "v1":
        _check_envelope(uid, body, response)
        _check_patch(response, is_mutating=is_mutating)
    is_allowed = response.get("allowed", False)
    return Verdict(
        is_allowed=is_allowed,
        status=response.get("status", {}),
        # A bad patch must not turn a denial into a failed call, which may be ignored.
        patch=_parse_patch(version, response) if is_mutating and is_allowed else (),
        warnings=response.get("warnings", ()),
        annotations=response.get("auditAnnotations", {}),
    )


def refusal(webhook_name: str, status: Json) -> ApiError:
    """Return the API error for a webhook's denial."""
    denial = f'admission webhook "{webhook_name}" denied the request'
    reason = status.get("message") or status.get("reason")
    failure = {
        **status,
        "status": "Failure",
        "message": f"{denial}: {reason}" if reason else f"{denial} without explanation",
        "code": max(status.get("code", 0), REFUSED_CODE_MIN),
    }
    return errors.Quoted(failure)  # the client gets this Status unchanged


def _check_envelope(uid: str, body: Json, response: Json) -> None:
    if response.get("uid") != uid:
        raise ValueError(f'expected response.uid="{uid}", got "{response.get("uid") or ""}"')
    group, _, version = str(body.get("apiVersion") or "").rpartition("/")
    kind = body.get("kind") or ""
    if (group, version, kind) != (GROUP, "v1", KIND):
        raise ValueError(
            f"expected webhook response of {GROUP}/v1, Kind={KIND}, "
            f"got {group}/{version}, Kind={kind}"
        )


def _check_patch(response: Json, *, is_mutating: bool) -> None:
    patch = response.get("patch")
    patch_type = response.get("patchType")
    if not is_mutating:
        if patch:
            raise ValueError("validating webhook may not return response.patch")
        if patch_type is not None:
            raise ValueError("validating webhook may not return response.patchType")
        return
    if patch and patch_type is None:
        raise ValueError("webhook returned response.patch but not response.patchType")
    if not patch and patch_type is not None:
        raise ValueError("webhook returned response.patchType but not response.patch")
    if patch_type == "":
        raise ValueError('webhook returned invalid response.patchType of ""')


def _parse_patch(version: str, response: Json) -> Sequence[Json]:
    try:
        document = orjson.loads(response.get("patch") or b"null")
        operations: list[Json] = unmarshal(document, [{str: object}])  # must be a list of objects
    except ValueError as error:
        raise ValueError(f"received undecodable patch in webhook response: {error}") from None
    if operations and version == "v1" and response["patchType"] != JSON_PATCH:
        raise ValueError(f'unsupported patch type "{response["patchType"]}"')
    return operations
