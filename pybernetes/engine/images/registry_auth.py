"""Answers a registry's 401: with the credentials (Basic), or with a fetched token (Bearer).

Source: distribution, docs/spec/auth.
"""

import base64
import re
from typing import Final

import aiohttp
from yarl import URL

from pybernetes.formats.go_json import fields, first_value

from ..core.logins import Login
from ..core.manifests import ImageError
from ..core.mirrors import belongs_to_registry
from ..core.references import Reference
from .registry_responses import read_document, read_error

CLIENT_ID = "pybernetes"
_PARAMETER: Final = re.compile(
    r'(?P<name>\w+)=(?:"(?P<quoted>(?:\\.|[^"\\])*)"|(?P<bare>[^\s,"]+))'
)
"""Matches `name="quoted value"`, which may have backslash escapes, or `name=bare`."""


class Authenticator:
    """Gets the permission to pull one image. Raises ImageError or an aiohttp error."""

    def __init__(self, session: aiohttp.ClientSession, image: Reference, upstream: str) -> None:
        """`upstream` is the registry that a mirror stands in for; empty for a registry itself."""
        self._upstream = upstream
        self._session = session
        self._image = image

    async def authenticate(
        self, refusal: aiohttp.ClientResponse, login: Login | None
    ) -> dict[str, str]:
        """Return the Authorization header that a 401 asks for.

        The result is empty if the registry wants Basic authentication and there is no password.
        """
        challenge = _bearer_challenge(refusal)
        if challenge is None:
            return _basic_header(login) if login and login.password else {}
        registry = self._image.registry
        realm = URL(challenge.get("realm", ""))
        if realm.scheme not in ("http", "https"):
            raise ImageError(f"{registry} requires a token, but names no realm")
        token_host = realm.host_port_subcomponent or ""
        is_upstream_challenge = self._upstream and belongs_to_registry(
            token_host, registry=self._upstream, mirror=registry
        )
        if is_upstream_challenge:
            # The mirror has passed on the upstream registry's challenge. The login is for the
            # mirror, so it must not be sent there.
            login = None
        if login and realm.scheme == "http" and refusal.url.scheme == "https":
            raise ImageError(f"{registry} asks for credentials to be sent to {realm} without TLS")
        token = await self._fetch_token(
            realm,
            login,
            service=challenge.get("service", ""),
            scope=challenge.get("scope") or f"repository:{self._image.path}:pull",
        )
        return {"Authorization": f"Bearer {token}"}

    async def _fetch_token(
        self, realm: URL, login: Login | None, *, service: str, scope: str
    ) -> str:
        if login and login.token:
            form = {
                "service": service,
                "scope": scope,
                "grant_type": "refresh_token",
                "client_id": CLIENT_ID,
                "refresh_token": login.token,
            }
            request = self._session.post(realm, data=form)
        else:
            headers = _basic_header(login) if login else {}
            url = realm.update_query(service=service, scope=scope.split())
            request = self._session.get(url, headers=headers)
        async with request as response:
            if not response.ok:
                raise await read_error(response, self._image)
            body = await read_document(response, f"the token of {realm}")
        try:
            # Parse as Go does: ignore the case of keys, and anything after the first JSON value.
            members = fields(first_value(body))
        except ValueError as error:
            raise ImageError(f"{realm} returned no token: {error}") from error
        token = members.get("access_token") or members.get("token")
        if not token or not isinstance(token, str):
            raise ImageError(f"{realm} returned no token")
        return token


def _bearer_challenge(refusal: aiohttp.ClientResponse) -> dict[str, str] | None:
    for challenge in refusal.headers.getall("WWW-Authenticate", []):
        if challenge.lower().startswith("bearer "):
            return parameters_of(challenge)
    return None


def parameters_of(challenge: str) -> dict[str, str]:
    """Return the parameters of a WWW-Authenticate header, by lower-case name."""
    parameters = {}
    for name, quoted, bare in _PARAMETER.findall(challenge):
        unescaped = re.sub(r"\\(.)", r"\1", quoted)
        parameters[name.lower()] = unescaped or bare
    return parameters


def _basic_header(login: Login) -> dict[str, str]:
    encoded = base64.b64encode(f"{login.user}:{login.password}".encode()).decode()
    return {"Authorization": f"Basic {encoded}"}
