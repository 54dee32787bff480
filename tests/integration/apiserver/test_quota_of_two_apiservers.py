"""A quota holds, even if two API servers fill a namespace at the same time."""

from collections import Counter
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor

import pytest

from tests.support.apiserver_process import ApiServerProcess, running_apiserver

QUOTAS = "/api/v1/namespaces/default/resourcequotas"
MAPS = "/api/v1/namespaces/default/configmaps"
LIMIT = 25
WRITERS = 8


@pytest.fixture
def pair(tmp_path_factory: pytest.TempPathFactory) -> Iterator[tuple[ApiServerProcess, ...]]:
    with running_apiserver(tmp_path_factory.mktemp("pair"), "pybernetes") as one:
        other = one.new_replica()
        try:
            other.start_apiserver()
            yield one, other
        finally:
            other.stop_all()


def test_quota_is_not_exceeded_by_concurrent_writes_to_two_servers(
    pair: tuple[ApiServerProcess, ...],
) -> None:
    hard = {"configmaps": str(LIMIT)}
    quota = {"apiVersion": "v1", "kind": "ResourceQuota", "metadata": {"name": "small"}}
    _, created = pair[0].request("POST", QUOTAS, {**quota, "spec": {"hard": hard}})
    with_status = {**created, "status": {"hard": hard, "used": {"configmaps": "0"}}}
    assert pair[1].request("PUT", f"{QUOTAS}/small/status", with_status)[0] == 200
    for server in pair:  # a consistent read: the server's cache has the quota's status
        assert server.request("GET", QUOTAS)[1]["items"][0]["status"]["hard"] == hard

    def fill(number: int) -> Counter[int]:
        tree = {"apiVersion": "v1", "kind": "ConfigMap"}
        return Counter(
            pair[(number + attempt) % 2].request(
                "POST", MAPS, {**tree, "metadata": {"name": f"m{number}-{attempt}"}}
            )[0]
            for attempt in range(LIMIT // 3)
        )

    with ThreadPoolExecutor(WRITERS) as pool:
        statuses = sum(pool.map(fill, range(WRITERS)), Counter())
    assert statuses == {201: LIMIT, 403: WRITERS * (LIMIT // 3) - LIMIT}
    for server in pair:
        assert len(server.request("GET", MAPS)[1]["items"]) == LIMIT
        live_quota = server.request("GET", f"{QUOTAS}/small")[1]
        assert live_quota["status"]["used"] == {"configmaps": str(LIMIT)}
