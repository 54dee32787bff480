"""Pages of the routing table."""

import pytest

from pybernetes.services.proxy.core.table import Backend, Front, Route, page


def routes(services: int, backends: int) -> list[Route]:
    behind = tuple(Backend("10.244.0.1", port + 1) for port in range(backends))
    return [
        Route(f"shop/s{number:04}", "", Front("10.96.0.1", number + 1, protocol), behind)
        for number in range(services)
        for protocol in ("TCP", "UDP")
    ]


@pytest.mark.parametrize(
    ("services", "backends", "limit", "sizes"),
    [
        (0, 0, 0, [0]),
        (2, 1, 3, [3, 1]),
        (2, 1, 2, [2, 2]),
        (2_100, 1, 0, [500] * 8 + [200]),
        (300, 1, 9_999, [500, 100]),
        (2, 2_000, 0, [3, 1]),
        (1, 6_000, 0, [1, 1]),
    ],
)
def test_route_pages_are_bounded_and_list_each_route_once(
    services: int, backends: int, limit: int, sizes: list[int]
) -> None:
    table = routes(services, backends)
    page_routes, token = page(reversed(table), "", limit)
    pages = [page_routes]
    while token:
        page_routes, token = page(reversed(table), token, limit)
        pages.append(page_routes)
    assert [len(each) for each in pages] == sizes
    assert [route for each in pages for route in each] == table
