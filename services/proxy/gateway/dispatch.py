"""Routes each request of the gateway, and acts on the rule that matches.

The client connections call `dispatch`. It responds to errors and redirects itself. Otherwise it
starts an exchange, and one more for each mirror. A rule with a policy, such as authentication,
first goes through `policies`.
"""

from dataclasses import replace
from time import monotonic
from typing import Final

from pybernetes.formats.http1 import HttpError
from pybernetes.logs import get_logger

from ..core.gateway import filters, warnings
from ..core.gateway.messages import Origin, Request, error_response
from ..core.gateway.model import Rule
from ..core.gateway.routing import Router
from ..core.gateway.variables import Routed
from .exchange import Exchange, respond_directly
from .metrics import NO_OWNER
from .peers import Client
from .state import Gateway
from .subrequests import Subrequest

MIRRORS_MAX: Final = 1_024
"""While this many subrequests are in flight, further requests are not mirrored."""
MIRROR_TIMEOUT_S: Final = 30.0
MIRROR_LAG_BYTES_MAX: Final = 1 << 20
"""A mirror never slows down the client. One that falls this far behind is cancelled."""

log = get_logger("gateway")


def dispatch(
    gateway: Gateway,
    router: Router,
    client: Client,
    origin: Origin,
    request: Request,
    body: bytes,
    is_end: bool,
    route: tuple[Rule, str, str] | None = None,
) -> None:
    """Serve a request.

    `origin` has the client's IP and TLS server name. `body` is the part of the request's body that
    has arrived, and `is_end` says that this is all of it. `route` is the rule, path and query if
    the request has been routed already.
    """
    owner = NO_OWNER  # names the route in metrics, once it is known
    started_s = monotonic()
    try:
        rule, path, query = route or router.route(request, origin.server_name)
        owner = rule.owner
        port = router.port.number
        if rule.status:
            raise HttpError(rule.status, "the route is closed or invalid; see its status or events")
        if rule.policy is not None:
            from .policies import HeldRequest

            routed = Routed(request, origin, path, query)
            held = HeldRequest(gateway, router, dispatch, client, rule, routed)
            held.start(rule.policy, body, is_end)
            return
        if rule.redirect is not None:
            path_and_query = filters.changed_target(rule.redirect.path, rule.match, path, query)
            response = filters.redirect_response(
                rule.redirect, request, origin, port, path_and_query
            )
            if rule.response_headers is not None:
                response.headers = filters.changed_headers(response.headers, rule.response_headers)
            gateway.metrics.observe(owner, response.status, monotonic() - started_s)
            respond_directly(client, response)
            return
        if 0 < rule.body_bytes_max < (request.length or len(body)):
            gateway.warn(warnings.body_too_large(rule))
            raise HttpError(413, "the request body is too large")
        backend_target = filters.pick_target(rule.targets, gateway.rng)
        if backend_target is None or backend_target.service is None:
            raise HttpError(rule.invalid_status, "the route has no valid backend")
        path_and_query = filters.changed_target(rule.rewrite_path, rule.match, path, query)
        forwarded = filters.backend_request(
            request, origin, port, rule, backend_target, path_and_query
        )
        mirrors: tuple[_Mirror, ...] = ()
        if rule.mirrors:
            mirrors = _create_mirrors(gateway, origin, request, port, rule, path_and_query)
    except HttpError as error:
        refuse(gateway, client, error, is_grpc=request.is_grpc, owner=owner, started_s=started_s)
        return
    except Exception:
        log.exception("cannot route a request", route=owner)
        failure = HttpError(500, "internal error")
        refuse(gateway, client, failure, is_grpc=request.is_grpc, owner=owner, started_s=started_s)
        return
    exchange = Exchange(gateway, client, origin.client_ip, forwarded, rule, backend_target)
    # The client may be waiting for "100 Continue" before it sends the body.
    exchange.owes_continue = request.expects_continue and not is_end
    if mirrors:
        exchange.mirrors = mirrors
        for mirror in mirrors:
            mirror.start(gateway, mirror.forwarding, body, is_end)
    exchange.start(body, is_end)


def refuse(
    gateway: Gateway,
    client: Client,
    error: HttpError,
    *,
    is_grpc: bool = False,
    owner: str = NO_OWNER,
    started_s: float = 0.0,
) -> None:
    """Respond with an error to a request that has no exchange."""
    gateway.metrics.observe(owner, error.status, monotonic() - started_s if started_s else 0.0)
    respond_directly(client, *error_response(error, is_grpc=is_grpc))


def _create_mirrors(
    gateway: Gateway, origin: Origin, request: Request, port: int, rule: Rule, path_and_query: str
) -> tuple[_Mirror, ...]:
    """Choose at random which mirrors get a copy of this request; prepare an exchange for each."""
    mirrors = []
    for backend_target, fraction in rule.mirrors:
        can_mirror = (
            backend_target.service and not request.upgrade and gateway.subrequests < MIRRORS_MAX
        )
        if can_mirror and gateway.rng.random() < fraction:
            forwarded = filters.backend_request(
                request, origin, port, rule, backend_target, path_and_query
            )
            mirror_rule = replace(rule, request_timeout_s=MIRROR_TIMEOUT_S)
            mirror = _Mirror()
            mirror.forwarding = Exchange(
                gateway, mirror, origin.client_ip, forwarded, mirror_rule, backend_target
            )
            mirrors.append(mirror)
    return tuple(mirrors)


class _Mirror(Subrequest):
    """Stands in for the client of a mirrored request: a copy whose response is discarded."""

    forwarding: Exchange
    """The exchange that sends the copy.

    While it runs, it also registers itself as the inherited `exchange`, which is None otherwise.
    """
    _lag_bytes: int | None = None
    """The bytes sent since the mirror's backend stopped reading; None while it keeps up."""

    def copy(self, data: bytes) -> None:
        """Pass on a part of the request's body, or cancel the mirror if it lags too far behind."""
        if self._lag_bytes is not None:
            self._lag_bytes += len(data)
            if self._lag_bytes > MIRROR_LAG_BYTES_MAX:
                self.forwarding.cancel()
        if self.exchange is not None:
            self.exchange.request_data(data)

    def pause_reading(self) -> None:
        """Start to count the lag. The exchange calls this when the backend cannot keep up."""
        if self._lag_bytes is None:
            self._lag_bytes = 0

    def resume_reading(self) -> None:
        self._lag_bytes = None
