"""The API server's /healthz, /livez and /readyz checks."""

from typing import Any

import pytest

from pybernetes.machinery.errors import Unavailable
from pybernetes.services.apiserver.http.health import Health
from pybernetes.services.apiserver.wire.messages import Request, Response
from pybernetes.transport.http.query import Query


async def fresh() -> int:
    return 1


async def unreachable() -> int:
    raise Unavailable("the store cannot be reached")


async def current(revision: int, timeout_s: float) -> bool:
    return True


async def lagging(revision: int, timeout_s: float) -> bool:
    return False


async def get(health: Health, path: str, *query: tuple[str, str]) -> Response:
    async def empty_body() -> bytes:
        return b""

    request = Request("GET", path, Query(query), {}, empty_body)
    response = await health.respond(path, request)
    assert response is not None
    return response


def failed(response: Response) -> list[str]:
    body: Any = response.body
    lines = body.decode().splitlines()
    return [line for line in lines if line.startswith("[-]")]


async def test_stopping_server_is_live_but_not_ready() -> None:
    health = Health(fresh, current)
    assert (await get(health, "/readyz")).status == 200
    health.stop()
    unready = await get(health, "/readyz")
    assert (unready.status, failed(unready)) == (500, ["[-]shutdown failed: reason withheld"])
    assert (await get(health, "/livez")).status == 200
    assert (await get(health, "/readyz", ("exclude", "shutdown"))).status == 200


@pytest.mark.parametrize(
    ("store", "expected"),
    [
        (unreachable, ["etcd", "etcd-readiness"]),
        (fresh, ["informer-sync"]),
    ],
)
async def test_unreachable_store_and_lagging_cache_fail_different_checks(
    store: Any, expected: list[str]
) -> None:
    unready = await get(Health(store, lagging), "/readyz")
    assert failed(unready) == [f"[-]{name} failed: reason withheld" for name in expected]


async def test_only_a_single_check_endpoint_shows_the_failure_reason() -> None:
    health = Health(unreachable, current)
    assert b"cannot be reached" not in (await get(health, "/healthz")).body
    single = await get(health, "/healthz/etcd")
    assert (single.status, single.body) == (
        500,
        b"internal server error: the store cannot be reached\n",
    )
    assert (await get(health, "/healthz/ping")).body == b"ok"


async def test_livez_passes_with_the_etcd_check_excluded() -> None:
    health = Health(unreachable, current)
    assert (await get(health, "/livez", ("exclude", "etcd"))).status == 200


async def test_health_checks_are_exported_as_metrics() -> None:
    lines = (await Health(unreachable, current).slis()).decode().splitlines()
    assert 'kubernetes_healthcheck{name="ping",type="livez"} 1.0' in lines
    assert 'kubernetes_healthcheck{name="etcd",type="readyz"} 0.0' in lines
    assert 'kubernetes_healthchecks_total{name="etcd",status="error",type="livez"} 1.0' in lines
