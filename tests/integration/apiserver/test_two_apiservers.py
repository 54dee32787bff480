"""Two API servers on one store (ours or etcd) are indistinguishable to clients."""

import contextlib
import threading
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from http.client import HTTPException
from itertools import islice
from typing import Any

import pytest

from tests.support.apiserver_process import ApiServerProcess, engines, running_apiserver
from tests.support.custom_resources import DEFINITIONS, GROUP, define, resource

MAPS = "/api/v1/namespaces/default/configmaps"
SERVICES = "/api/v1/namespaces/default/services"
ADDRESSES = "/apis/networking.k8s.io/v1/ipaddresses"
WRITERS = 6
ROUNDS = 15
SERVICES_EACH = 10

# Python's ssl leaks a socket that is reset before its handshake, as when a server is killed.
pytestmark = [
    pytest.mark.invariant,
    pytest.mark.filterwarnings("ignore:unclosed <ssl.SSLSocket:ResourceWarning"),
]

Pair = tuple[ApiServerProcess, ApiServerProcess]


@pytest.fixture(scope="module", params=engines())
def pair(
    request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory
) -> Iterator[Pair]:
    with running_apiserver(tmp_path_factory.mktemp("pair"), request.param) as one:
        other = one.new_replica()
        try:
            other.start_apiserver()
            yield one, other
        finally:
            other.stop_all()


def config_map(name: str, **data: str) -> dict[str, Any]:
    return {"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": name}, "data": data}


def node_port_service(name: str) -> dict[str, Any]:
    return {
        "apiVersion": "v1",
        "kind": "Service",
        "metadata": {"name": name},
        "spec": {"type": "NodePort", "ports": [{"port": 80}]},
    }


def run_writers(work: Callable[[int], None]) -> None:
    """Run all writers concurrently, and re-raise the first exception."""
    with ThreadPoolExecutor(WRITERS) as pool:
        for future in [pool.submit(work, number) for number in range(WRITERS)]:
            future.result()


def list_by_name(api: ApiServerProcess, path: str) -> dict[str, dict[str, Any]]:
    status, body = api.request("GET", path)
    assert status == 200, body
    return {item["metadata"]["name"]: item for item in body["items"]}


@pytest.mark.core
def test_concurrent_updates_are_not_lost(pair: Pair) -> None:
    status, _ = pair[0].request("POST", MAPS, config_map("counter", count="0"))
    assert status == 201

    def count(number: int) -> None:
        for iteration in range(ROUNDS):
            while True:
                api = pair[(number + iteration) % 2]
                _, obj = api.request("GET", f"{MAPS}/counter")
                obj["data"]["count"] = str(int(obj["data"]["count"]) + 1)
                status, response = pair[iteration % 2].request("PUT", f"{MAPS}/counter", obj)
                if status == 200:
                    break
                assert (status, response["reason"]) == (409, "Conflict")

    run_writers(count)
    for api in pair:
        _, obj = api.request("GET", f"{MAPS}/counter")
        assert obj["data"]["count"] == str(WRITERS * ROUNDS)


def test_concurrent_patches_through_both_servers_are_all_applied(pair: Pair) -> None:
    status, _ = pair[0].request("POST", MAPS, config_map("patched"))
    assert status == 201

    def patch(number: int) -> None:
        for iteration in range(ROUNDS):
            status, response = pair[(number + iteration) % 2].request(
                "PATCH",
                f"{MAPS}/patched",
                {"data": {f"{number}-{iteration}": "x"}},
                headers={"Content-Type": "application/merge-patch+json"},
            )
            assert status == 200, response

    run_writers(patch)
    expected = {f"{number}-{iteration}" for number in range(WRITERS) for iteration in range(ROUNDS)}
    for api in pair:
        _, obj = api.request("GET", f"{MAPS}/patched")
        assert set(obj["data"]) == expected


def test_watches_on_both_servers_see_the_same_event_order(pair: Pair) -> None:
    _, before = pair[0].request("GET", MAPS)
    since = before["metadata"]["resourceVersion"]
    histories: list[list[tuple[str, str, str]]] = [[], []]

    def listen(number: int) -> None:
        path = f"{MAPS}?watch=1&resourceVersion={since}"
        with pair[number].watch(path, timeout_s=30) as events:
            for type_, obj in events:
                metadata = obj["metadata"]
                histories[number].append((type_, metadata["name"], metadata["resourceVersion"]))
                if metadata["name"] == "the-end":
                    return

    listeners = [threading.Thread(target=listen, args=(number,)) for number in (0, 1)]
    for listener in listeners:
        listener.start()

    def write(number: int) -> None:
        for iteration in range(ROUNDS):
            api = pair[iteration % 2]
            name = f"story-{number}-{iteration % 4}"
            status, _ = api.request("POST", MAPS, config_map(name))
            assert status in (201, 409)
            if iteration % 3 == 2:
                status, _ = api.request("DELETE", f"{MAPS}/{name}")
                assert status in (200, 404)

    run_writers(write)
    status, _ = pair[1].request("POST", MAPS, config_map("the-end"))
    assert status == 201
    for listener in listeners:
        listener.join(30)
    assert histories[0] == histories[1]
    revisions = [int(revision) for _, _, revision in histories[0]]
    assert revisions == sorted(set(revisions))
    assert replay_events(histories[0]) == {
        name for name in list_by_name(pair[0], MAPS) if name.startswith("story-")
    }


def replay_events(history: list[tuple[str, str, str]]) -> set[str]:
    """Return the objects that exist after these events; fail if they are inconsistent."""
    existing: set[str] = set()
    for type_, name, _ in history:
        if not name.startswith("story-"):
            continue
        assert (name in existing) == (type_ != "ADDED"), (type_, name)
        (existing.discard if type_ == "DELETED" else existing.add)(name)
    return existing


def test_crd_created_on_one_server_is_served_by_the_other_at_once(pair: Pair) -> None:
    for number in range(5):
        one = pair[number % 2]
        other = pair[1 - number % 2]
        path = define(one, f"things{number}s")
        obj = resource(f"Things{number}", "one")
        assert other.request("POST", path, obj)[0] == 201
        assert list(list_by_name(one, path)) == ["one"]
        assert other.request("DELETE", f"{DEFINITIONS}/things{number}s.{GROUP}")[0] == 200


def test_cluster_ips_and_node_ports_stay_unique_when_a_server_dies(pair: Pair) -> None:
    one, other = pair
    half_done = threading.Event()

    def create_services(number: int) -> None:
        for iteration in range(SERVICES_EACH):
            if iteration == SERVICES_EACH // 2:
                half_done.set()
            name = f"svc-{number}-{iteration}"
            with contextlib.suppress(OSError, HTTPException):
                pair[(number + iteration) % 2].request("POST", SERVICES, node_port_service(name))

    with ThreadPoolExecutor(WRITERS) as pool:
        futures = [pool.submit(create_services, number) for number in range(WRITERS)]
        assert half_done.wait(30)
        other.kill("apiserver")
        for future in futures:
            future.result()
    other.start_apiserver()
    for api in pair:
        services = list_by_name(api, SERVICES)
        addresses = [obj["spec"]["clusterIP"] for obj in services.values()]
        ports = [
            port["nodePort"]
            for obj in services.values()
            for port in obj["spec"]["ports"]
            if "nodePort" in port
        ]
        assert len(services) > WRITERS * SERVICES_EACH // 2
        assert len(set(addresses)) == len(addresses)
        assert len(set(ports)) == len(ports)
        holders = {
            name: obj["spec"]["parentRef"]["name"]
            for name, obj in list_by_name(api, ADDRESSES).items()
        }
        assert holders == {obj["spec"]["clusterIP"]: name for name, obj in services.items()}
    for name in list_by_name(one, SERVICES):
        if name != "kubernetes":
            assert one.request("DELETE", f"{SERVICES}/{name}")[0] == 200
    assert set(list_by_name(other, ADDRESSES)) == {
        list_by_name(one, SERVICES)["kubernetes"]["spec"]["clusterIP"]
    }


def test_watch_resumes_on_a_freshly_started_server(pair: Pair) -> None:
    one, other = pair
    version = one.request("GET", MAPS)[1]["metadata"]["resourceVersion"]
    assert one.request("POST", MAPS, config_map("here"))[0] == 201
    assert one.request("POST", MAPS, config_map("gone"))[0] == 201
    assert one.request("DELETE", f"{MAPS}/gone")[0] == 200
    other.kill("apiserver")
    other.start_apiserver()
    with other.watch(f"{MAPS}?watch=1&resourceVersion={version}") as events:
        received = [(kind, obj["metadata"]["name"]) for kind, obj in islice(events, 3)]
    assert received == [("ADDED", "here"), ("ADDED", "gone"), ("DELETED", "gone")]
    assert one.request("DELETE", f"{MAPS}/here")[0] == 200
