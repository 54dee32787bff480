"""Builds the audit event of one request, stage by stage. Pure.

Source: Kubernetes staging/src/k8s.io/apiserver/pkg/apis/audit/v1/types.go, pkg/audit/request.go.
"""

from datetime import datetime
from typing import Any, Final, Protocol

from pybernetes.machinery import timestamps
from pybernetes.machinery.resource import Json
from pybernetes.primitives.dataclass import dataclass

from .. import trees
from ..auth.grants import Access
from ..resource import Requester
from .policy import LEVELS, Detail

METADATA = LEVELS.index("Metadata")
REQUEST = LEVELS.index("Request")
RESPONSE = LEVELS.index("RequestResponse")

AGENT_CHARS_MAX: Final = 1024


class AuditedUser(Requester, Protocol):
    """The user information recorded in an audit event."""

    @property
    def uid(self) -> str:
        """Return the UID."""
        ...

    @property
    def extra(self) -> tuple[tuple[str, tuple[str, ...]], ...]:
        """Return the user's extra attributes."""
        ...


@dataclass(frozen=True, slots=True)
class RequestInfo:
    """HTTP-level details of a request."""

    uri: str
    audit_id: str
    agent: str
    sources: tuple[str, ...]
    """Source IPs: those reported by proxies, then the peer address."""


class Event:
    """The audit event of one request, filled in as the request proceeds."""

    def __init__(
        self,
        detail: Detail,
        request: RequestInfo,
        user: AuditedUser | None,
        access: Access,
        version: str,
        now: datetime,
    ) -> None:
        """Start the event of a request that was received at `now`.

        `detail` is what the audit policy wants logged for this request. `version` is the resource's
        API version. `user` is None if authentication failed.
        """
        self.detail = detail
        self.level = detail.level
        self.audit_id = request.audit_id
        self._received_timestamp = timestamps.format_micro(now)
        agent = request.agent
        if len(agent) > AGENT_CHARS_MAX:
            agent = agent[:AGENT_CHARS_MAX] + "...TRUNCATED"
        # The event is kept in fragments, which `at` joins in a fixed order of fields.
        self._head: Json = {
            "kind": "Event",
            "apiVersion": "audit.k8s.io/v1",
            "level": LEVELS[detail.level],
            "auditID": request.audit_id,
        }
        self._request_fields: Json = {
            "requestURI": request.uri,
            "verb": access.verb,
            "user": user_info(user) if user is not None else {},
        }
        self._client_fields: Json = {
            "sourceIPs": list(request.sources),
            **({"userAgent": agent} if agent else {}),
        }
        self._object_ref = {} if access.path else _object_ref_of(access, version)
        self._impersonation_fields: Json = {}
        self._response_status: Json = {}
        self._bodies: Json = {}
        self.annotations: dict[str, str] = {}

    def impersonate(self, user: AuditedUser, constraint: str) -> None:
        """Record the impersonated user and the impersonation constraint that allowed it."""
        self._impersonation_fields = {"impersonatedUser": user_info(user)}
        if constraint:
            self._impersonation_fields["authenticationMetadata"] = {
                "impersonationConstraint": constraint
            }

    def record_request(self, body: Any) -> None:
        """Record the request body; its metadata completes the objectRef."""
        if isinstance(body, dict) and self._object_ref:
            for key in ("namespace", "name", "uid", "resourceVersion"):
                value = trees.text_at(body, f"metadata.{key}")
                if value and not self._object_ref.get(key):
                    self._object_ref[key] = value
        if self.level >= REQUEST:
            self._bodies["requestObject"] = self._logged_body(body)

    def record_response(self, code: int, body: Any = None, message: str = "") -> None:
        """Record the response; `message` is used if the body is not a Status."""
        self._response_status = {"metadata": {}, "code": code}
        if isinstance(body, dict) and body.get("kind") == "Status":
            status_fields = {
                key: body[key]
                for key in ("status", "message", "reason", "details")
                if body.get(key)
            }
            self._response_status = {"metadata": {}, **status_fields, "code": code}
        elif message:
            self._response_status = {
                "metadata": {},
                "status": "Success" if code < 400 else "Failure",
                "message": message,
                "code": code,
            }
        if self.level >= RESPONSE and body is not None:
            self._bodies["responseObject"] = self._logged_body(body)

    @property
    def code(self) -> int:
        """The status code of the response; 0 before there is one."""
        return int(self._response_status.get("code", 0))

    @property
    def has_response(self) -> bool:
        """Whether a response has been recorded."""
        return bool(self._response_status)

    def at(self, stage: str, now: datetime) -> Json | None:
        """Return the event to log at a stage, or None if the policy omits that stage."""
        if stage in self.detail.omitted_stages:
            return None
        return {
            **self._head,
            "stage": stage,
            **self._request_fields,
            **self._impersonation_fields,
            **self._client_fields,
            **({"objectRef": _format_object_ref(self._object_ref)} if self._object_ref else {}),
            **({"responseStatus": self._response_status} if self._response_status else {}),
            **self._bodies,
            "requestReceivedTimestamp": self._received_timestamp,
            "stageTimestamp": timestamps.format_micro(now),
            **({"annotations": dict(self.annotations)} if self.annotations else {}),
        }

    def _logged_body(self, body: Any) -> Any:
        if not self.detail.omits_managed_fields or not isinstance(body, dict):
            return body
        stripped = _without_managed_fields(body)
        if isinstance(body.get("items"), list):
            stripped["items"] = [_without_managed_fields(item) for item in body["items"]]
        if isinstance(body.get("rows"), list):  # a Table
            stripped["rows"] = [
                {**row, "object": _without_managed_fields(row.get("object") or {})}
                for row in body["rows"]
            ]
        return stripped


def user_info(user: AuditedUser) -> Json:
    """Return authentication/v1 UserInfo."""
    info: Json = {"username": user.name}
    if user.uid:
        info["uid"] = user.uid
    if user.groups:
        info["groups"] = list(user.groups)
    if user.extra:
        info["extra"] = {key: list(values) for key, values in user.extra}
    return info


_OBJECT_REF_FIELDS = (
    "resource",
    "namespace",
    "name",
    "uid",
    "apiGroup",
    "apiVersion",
    "resourceVersion",
    "subresource",
)


def _object_ref_of(access: Access, version: str) -> Json:
    return {
        "resource": access.resource,
        "namespace": access.namespace,
        "name": access.name,
        "apiGroup": access.group,
        "apiVersion": version,
        "subresource": access.subresource,
    }


def _format_object_ref(reference: Json) -> Json:
    """Return an objectRef without its empty fields, and with the others in a fixed order."""
    return {key: reference[key] for key in _OBJECT_REF_FIELDS if reference.get(key)}


def _without_managed_fields(tree: Json) -> Json:
    metadata = trees.dict_at(tree, "metadata")
    if "managedFields" not in metadata:
        return dict(tree)
    return {**tree, "metadata": trees.without(metadata, "managedFields")}
