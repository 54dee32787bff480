"""Enforces an Ingress's access annotations: source ranges, basic auth and `auth-url`.

The module `policies` runs these checks before it forwards a request. For `auth-url`, the gateway
sends a request of its own to that server, and lets the client through if the status is 2xx.
"""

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
_TLS_WITHOUT_SNI: Final = ""
"""The server name of such a connection. Without TLS, the server name is None."""

Dispatch = Callable[..., None]
"""The function `dispatch.dispatch`, which is passed in because its module imports this one."""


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
        """Run the checks; return the auth server's headers for the backend. Raises HttpError.

        The order is source ranges, basic auth, external auth. All that are configured must pass, or
        with `satisfy: any`, one of them.
        """
        denial: Denied | None = None
        backend_headers: Fields = []
        for step in (spec, spec.basic, spec.external):  # `spec` itself has the source ranges
            if step is None:
                continue
            try:
                if isinstance(step, BasicAuth):
                    await self._verify_password(step)
                elif isinstance(step, ExternalAuth):
                    backend_headers = await self._ask_auth_server(step)
                elif not access.is_listed(step, self._routed.origin.client_ip):
                    # Without an allow list, this step neither passes nor fails.
                    continue
            except Denied as error:
                if not spec.satisfies_any:
                    raise
                if denial is None or error.status != 403:  # prefer one that offers a login
                    denial = error
            else:
                if spec.satisfies_any:
                    return backend_headers
        if denial is not None:
            raise denial
        return backend_headers

    async def _verify_password(self, auth: BasicAuth) -> None:
        password, hashed = access.credentials(auth, self._routed.request)
        if not await self._gateway.verifier.verify(password, hashed):
            raise access.challenge(auth)

    async def _ask_auth_server(self, auth: ExternalAuth) -> Fields:
        """Return the auth server's headers for the backend. Raises HttpError on denial."""
        auth_request = access.auth_request(auth, self._routed)
        auth_client = _AuthClient()
        try:
            async with asyncio.timeout(self._rule.read_timeout_s or AUTH_TIMEOUT_S):
                await self._send(auth, auth_request, auth_client)
                await auth_client.has_responded.wait()
        except TimeoutError:
            raise HttpError(500, "the request to auth-url timed out") from None
        except HttpError as error:
            raise HttpError(500, f"the request to auth-url failed: {error.reason}") from None
        finally:
            if auth_client.exchange is not None:  # the body is not needed
                auth_client.exchange.cancel()
        self.cookies = [
            (name, value)
            for name, value in auth_client.response.headers
            if name.lower() == b"set-cookie"
        ]
        return access.identity(auth, auth_client.response, self._routed)

    async def _send(
        self, auth: ExternalAuth, auth_request: Request, auth_client: _AuthClient
    ) -> None:
        """Start the request to the auth server, which may be this gateway itself."""
        gateway = self._gateway
        origin = self._routed.origin
        target = auth.target
        if target is None:  # the gateway itself serves the URL
            # A variable in the URL's host, such as `$host`, stands for the host of the request.
            self._serve_locally(
                self._router, auth_request, auth_client, is_own_host="$" in auth.authority
            )
            return
        if isinstance(target.service, ExternalRef):
            # The URL names a host outside the cluster. It may still resolve to an address at which
            # this gateway listens, a *site*.
            await gateway.resolve(target.service, self._rule.owner)
            for backend in gateway.endpoints.backends(target.service):
                if (site := gateway.sites.get(backend)) is not None:
                    self._serve_locally(site.router, auth_request, auth_client, is_own_host=False)
                    return
        # The X-Forwarded headers must describe the client's request, not the auth request.
        client_stand_in = Request(
            auth_request.method,
            target=b"",
            authority=self._routed.request.authority,
            headers=[],
            length=None,
        )
        rule = replace(self._rule, rewrite_host="", request_headers=None, response_headers=None)
        port = self._router.port.number
        forwarded_headers = filters.backend_request(
            client_stand_in, origin, port, rule, target, "/"
        ).headers
        # Headers that the Ingress configures for the auth request take precedence.
        configured_names = (name.encode() for name, _ in auth.request_headers)
        auth_request.headers += access.without(forwarded_headers, configured_names)
        auth_client.start(
            gateway, Exchange(gateway, auth_client, origin.client_ip, auth_request, rule, target)
        )

    def _serve_locally(
        self,
        router: Router,
        auth_request: Request,
        auth_client: _AuthClient,
        *,
        is_own_host: bool,
    ) -> None:
        """Serve a request for one of the gateway's own hosts, without a connection to itself."""
        route = router.route_auth(auth_request, is_own_host)
        rule, _, _ = route
        if rule.policy and rule.policy.access and rule.policy.access.external:
            raise HttpError(500, f"{rule.owner} serves it, and has an auth-url itself")
        auth_request.headers = [
            (name, value)
            for name, value in auth_request.headers
            if name.lower() not in NOT_FORWARDED
        ]
        server_name = _TLS_WITHOUT_SNI if router.port.is_tls else None
        origin = Origin(self._routed.origin.client_ip, server_name)
        self._dispatch(
            self._gateway,
            router,
            auth_client,
            origin,
            auth_request,
            body=b"",
            is_end=True,
            route=route,
        )


class _AuthClient(Subrequest):
    """Acts as the client of the auth request, and keeps the response's status and headers."""

    response: Response

    def __init__(self) -> None:
        super().__init__()
        self.has_responded = asyncio.Event()

    def respond(self, response: Response, body: bytes, is_end: bool) -> None:
        self.response = response
        self.has_responded.set()
