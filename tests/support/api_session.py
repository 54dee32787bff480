"""One user's requests to a live API server, over a persistent connection.

Source: Kubernetes API conventions, "HTTP status codes", "Warnings"
"""

from dataclasses import field
from http.client import HTTPConnection
from typing import Any

import orjson

from pybernetes.primitives.dataclass import dataclass
from tests.support.apiserver_process import ADMIN, ApiServerProcess, is_closed_by_server
from tests.support.waiting import until

JSON = "application/json"
MERGE = "application/merge-patch+json"
STRATEGIC = "application/strategic-merge-patch+json"
JSON_PATCH = "application/json-patch+json"
APPLY = "application/apply-patch+yaml"

SERVER_CONDITIONS = {"apiservices": "Available", "customresourcedefinitions": "Established"}
"""Kinds whose status the API server writes itself, and the condition that it sets."""


@dataclass(frozen=True)
class Response:
    """The response to one request."""

    status: int
    body: Any
    warnings: tuple[str, ...]
    content_type: str

    @property
    def causes(self) -> list[tuple[str, str, str]]:
        """The field, reason and message of each cause in the Status."""
        status_causes = self.body.get("details", {}).get("causes", [])
        return [(each.get("field", ""), each["reason"], each["message"]) for each in status_causes]


@dataclass
class ApiSession:
    """A user's API session. The methods named after HTTP verbs assert success."""

    server: ApiServerProcess
    user: str | None = ADMIN
    headers: dict[str, str] = field(default_factory=dict)
    _connection: HTTPConnection | None = None

    def request(
        self,
        method: str,
        path: str,
        body: Any = None,
        *,
        content_type: str = JSON,
        accept: str = JSON,
    ) -> Response:
        """Send one request and return the response, whatever its status."""
        if self._connection is not None and is_closed_by_server(self._connection):
            self.close()
        if self._connection is None:
            self._connection = self.server.connect(self.user)
        raw = body if isinstance(body, bytes) or body is None else orjson.dumps(body)
        headers = {"Content-Type": content_type, "Accept": accept, **self.headers}
        self._connection.request(method, path, raw, headers)
        response = self._connection.getresponse()
        text = response.read()
        response_type = response.getheader("content-type") or ""
        is_json = "json" in response_type.split(";")[0] and bool(text)
        warnings = tuple(_warning(each) for each in response.headers.get_all("warning") or ())
        parsed = orjson.loads(text) if is_json else text.decode()
        return Response(response.status, parsed, warnings, response_type)

    def get(self, path: str, accept: str = JSON) -> Any:
        """GET and assert success."""
        return self._request_ok("GET", path, accept=accept)

    def post(self, path: str, body: Any) -> Any:
        """POST and assert success; return the object once the server has written its status."""
        created = self._request_ok("POST", path, body)
        # false for dry runs, which have a query
        has_server_status = path.rpartition("/")[2] in SERVER_CONDITIONS
        return (
            self.get_settled(f"{path}/{created['metadata']['name']}")
            if has_server_status
            else created
        )

    def get_settled(self, path: str) -> Any:
        """Return an object, waiting for the server's own condition if its kind has one."""
        expected = SERVER_CONDITIONS.get(path.split("/")[-2])

        def read() -> Any:
            obj = self.get(path)
            conditions = (expected and obj.get("status", {}).get("conditions")) or ()
            return (
                expected is None or any(each["type"] == expected for each in conditions)
            ) and obj

        return until(read, what=f"the condition {expected} of {path}")

    def put(self, path: str, body: Any) -> Any:
        """PUT and assert success."""
        return self._request_ok("PUT", path, body)

    def patch(self, path: str, body: Any, content_type: str = MERGE) -> Any:
        """PATCH and assert success."""
        return self._request_ok("PATCH", path, body, content_type=content_type)

    def delete(self, path: str, body: Any = None) -> Any:
        """DELETE and assert success."""
        return self._request_ok("DELETE", path, body)

    def expect_error(
        self, status: int, method: str, path: str, body: Any = None, **media: str
    ) -> Any:
        """Send a request that must fail with `status`; return the Status object."""
        response = self.request(method, path, body, **media)
        assert response.status == status, (method, path, response)
        return response.body

    def close(self) -> None:
        if self._connection is not None:
            self._connection.close()
            self._connection = None

    def _request_ok(self, method: str, path: str, body: Any = None, **media: str) -> Any:
        response = self.request(method, path, body, **media)
        assert response.status in (200, 201, 202), (method, path, response)
        return response.body


def version_of(obj: Any) -> int:
    """Return the resourceVersion of an object or a list."""
    return int(obj["metadata"]["resourceVersion"])


def names_of(page: Any) -> list[str]:
    """Return the names of a list's items, in their order."""
    return [item["metadata"]["name"] for item in page["items"]]


def _warning(header: str) -> str:
    """Return the text of a Warning header: `299 - "text"`."""
    text: str = orjson.loads(header.split(" ", 2)[2])
    return text
