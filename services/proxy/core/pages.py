"""Splits the routing table into pages whose size and cost are bounded."""

import heapq
from collections.abc import Iterable

from .table import Route

ROUTES_MAX = 500
BACKENDS_MAX = 5_000
"""Backends per page: no traffic is forwarded while a page is built."""


def page(routes: Iterable[Route], token: str, limit: int) -> tuple[list[Route], str]:
    """Return the routes after `token`, and the token of the next page; "" if there is none."""
    limit = min(limit or ROUTES_MAX, ROUTES_MAX)
    later = ((key, route) for route in routes if (key := _key(route)) > token)
    page_routes: list[Route] = []
    backends = 0
    for _, route in heapq.nsmallest(limit + 1, later):
        if len(page_routes) == limit or backends >= BACKENDS_MAX:
            return page_routes, _key(page_routes[-1])
        page_routes.append(route)
        backends += len(route.backends)
    return page_routes, ""


def _key(route: Route) -> str:
    """Return a route's sort key, which is unique since a table has one route per frontend."""
    address, port, protocol = route.front
    return f"{route.service} {address} {port:5} {protocol}"
