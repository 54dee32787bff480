"""An administrator's connection to the API server of one side."""

from http.client import HTTPException, HTTPSConnection
from typing import Any

import orjson

from tests.support.machines.api import API_PORT, admin_context
from tests.support.machines.machine import Machine

TIMEOUT_S = 120


class ApiError(Exception):
    """The API server has refused a request."""

    def __init__(self, status: int, text: str) -> None:
        super().__init__(f"{status}: {text}")
        self.status = status


class Session:
    """One thread's connection. It stays open, because a handshake for each poll is costly."""

    def __init__(self, machine: Machine) -> None:
        self._machine = machine
        tls = admin_context(machine.data_dir / "pki")
        self._connection = HTTPSConnection("127.0.0.1", API_PORT, timeout=TIMEOUT_S, context=tls)

    def request(self, method: str, path: str, body: Any = None) -> Any:
        """Return the response's JSON. A PATCH is a strategic merge. Raises ApiError."""
        media_type = "strategic-merge-patch+json" if method == "PATCH" else "json"
        headers = {"Content-Type": f"application/{media_type}"}
        try:
            with self._machine.network():  # the request connects, if it has to
                self._connection.request(method, path, body and orjson.dumps(body), headers)
            with self._connection.getresponse() as response:
                content = response.read()
        except (OSError, HTTPException) as error:
            self._connection.close()  # so that the next request gets a new one
            error.add_note(f"in {method} {path}")
            raise
        if response.status >= 400:
            raise ApiError(response.status, f"{method} {path}: {content.decode()}")
        return orjson.loads(content)

    def close(self) -> None:
        self._connection.close()
