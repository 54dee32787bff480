"""Checks a request's address and password, and asks its auth server."""

import asyncio
from collections.abc import Callable
from dataclasses import replace
from typing import Final

from pybernetes.formats.http1 import Fields, HttpError

from ..core.gateway import access, filters
from ..core.gateway.access import Denied
from ..core.gateway.messages import NOT_FORWARDED, Origin, Request, Response
from ..core.gateway.model import Access, BasicAuth, ExternalAuth, ExternalRef, Rule
from ..core.gateway.routing import Router
from ..core.gateway.variables import Routed
from .exchange import Exchange
from .state import Gateway
from .subrequests import Subrequest

AUTH_TIMEOUT_S: Final = 60.0
"""The timeout of the request to an auth server, unless the rule has a read timeout."""

Dispatch = Callable[..., None]
"""The function `dispatch.dispatch`."""


class Authentication:
    """The access checks of one request."""

    def __init__(
        self, gateway: Gateway, router: Router, dispatch: Dispatch, rule: Rule, routed: Routed
    ) -> None:
        self.cookies: Fields = []
        """The cookies that the auth server sets."""
        self._gateway = gateway
        self._router = router
        self._dispatch = dispatch
        self._rule = rule
        self._routed = routed

    async def check(self, spec: Access) -> Fields:
        """Return the headers that the auth server gives to the backend. Raises HttpError."""
        denial: Denied | None = None
        granted: Fields = []
        for step in (spec, spec.basic, spec.external):
            try:
                if isinstance(step, BasicAuth):
                    await self._verify(step)
                elif isinstance(step, ExternalAuth):
                    granted = await self._ask(step)
                elif step is None or not access.is_listed(step, self._routed.origin.client_ip):
                    continue
            except Denied as error:
                if not spec.satisfies_any:
                    raise
                denial = denial if denial and error.status == 403 else error
            else:
                if spec.satisfies_any:
                    return granted
        if denial is not None:
            raise denial
        return granted

    async def _verify(self, auth: BasicAuth) -> None:
        if not await self._gateway.verifier.verify(*access.credentials(auth, self._routed.request)):
            raise access.challenge(auth)

    async def _ask(self, auth: ExternalAuth) -> Fields:
        request = access.auth_request(auth, self._routed)
        client = _AuthClient()
        try:
            async with asyncio.timeout(self._rule.read_timeout_s or AUTH_TIMEOUT_S):
                await self._send(auth, request, client)
                await client.has_responded.wait()
        except TimeoutError:
            raise HttpError(500, "the request to auth-url timed out") from None
        except HttpError as error:
            raise HttpError(500, f"the request to auth-url failed: {error.reason}") from None
        finally:
            if client.exchange is not None:  # the body is not needed
                client.exchange.cancel()
        self.cookies = [x for x in client.response.headers if x[0].lower() == b"set-cookie"]
        return access.identity(auth, client.response, self._routed)

    async def _send(self, auth: ExternalAuth, request: Request, client: "_AuthClient") -> None:
        gateway = self._gateway
        origin = self._routed.origin
        target = auth.target
        if target is None:
            self._serve(self._router, request, client, is_own_host="$" in auth.authority)
            return
        if isinstance(target.service, ExternalRef):
            await gateway.resolve(target.service, self._rule.owner)
            for each in gateway.endpoints.backends(target.service):
                if (site := gateway.sites.get(each)) is not None:
                    self._serve(site.router, request, client, is_own_host=False)
                    return
        original = Request(request.method, b"", self._routed.request.authority, [], None)
        rule = replace(self._rule, rewrite_host="", request_headers=None, response_headers=None)
        port = self._router.port.number
        forwarding = filters.backend_request(original, origin, port, rule, target, "/").headers
        request.headers += access.without(forwarding, (x.encode() for x, _ in auth.request_headers))
        client.start(gateway, Exchange(gateway, client, origin.client_ip, request, rule, target))

    def _serve(
        self, router: Router, request: Request, client: "_AuthClient", *, is_own_host: bool
    ) -> None:
        """Serve a request for one of the gateway's own hosts, without a connection to itself."""
        found = router.route_auth(request, is_own_host)
        policy = found[0].policy
        if policy and policy.access and policy.access.external:
            raise HttpError(500, f"{found[0].owner} serves it, and has an auth-url itself")
        request.headers = [x for x in request.headers if x[0].lower() not in NOT_FORWARDED]
        origin = Origin(self._routed.origin.client_ip, "" if router.port.is_tls else None)
        self._dispatch(self._gateway, router, client, origin, request, b"", True, found)


class _AuthClient(Subrequest):
    """Keeps the head of the auth server's response."""

    response: Response

    def __init__(self) -> None:
        super().__init__()
        self.has_responded = asyncio.Event()

    def respond(self, response: Response, body: bytes, is_end: bool) -> None:
        self.response = response
        self.has_responded.set()
