"""Three API servers on three store members: clients and endpoints follow the live ones."""

import asyncio
import signal
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager
from functools import partial

import pytest

from pybernetes.api.core_v1 import ConfigMap
from pybernetes.client.informer import Informers
from pybernetes.client.objects import ObjectsClient
from pybernetes.component.config import ConfigError
from pybernetes.component.rpc.channel import dial
from pybernetes.component.rpc.transports import Pair
from pybernetes.machinery import errors
from pybernetes.services.apiserver.config import Config
from pybernetes.services.apiserver.storage import etcd
from tests.support.apiserver_process import ADMIN, ApiServerProcess
from tests.support.local_etcd import local_etcd
from tests.support.local_store import local_store
from tests.support.waiting import eventually

pytestmark = pytest.mark.invariant

MAPS = "/api/v1/namespaces/default/configmaps"
ENDPOINTS = "/api/v1/namespaces/default/endpoints/kubernetes"
SLICES = "/apis/discovery.k8s.io/v1/namespaces/default/endpointslices"
SCHEDULERS = "/api/v1/namespaces/kube-system/endpoints/kube-scheduler"
TIMEOUT_S = 60


@contextmanager
def api_servers(directory, stores):
    """Start one server per --etcd-servers list, concurrently; the last advertises another port."""
    servers = []
    with ExitStack() as stack:
        for number, addresses in enumerate(stores, 1):
            (directory / f"api-{number}").mkdir()
            server = ApiServerProcess(directory / f"api-{number}", "pybernetes")
            server.certificates = (servers or [server])[0].certificates
            server.store_port = int(addresses[0].rpartition(":")[2])
            server.flags = (
                *(f"--etcd-servers={each}" for each in addresses[1:]),
                "--endpoint-reconciler-type=lease",
                f"--advertise-address=10.0.0.{number}",
                f"--advertise-port={7443 if number == 3 else 6443}",
                f"--component-endpoints=kube-scheduler=10.0.0.{number}:10259",
            )
            stack.callback(server.stop_all)
            servers.append(server)
        with ThreadPoolExecutor() as pool:
            list(pool.map(ApiServerProcess.start_apiserver, servers))
        yield servers


def endpoints(server):
    """Return the addresses in the Endpoints, the EndpointSlices and the scheduler's Endpoints."""

    def addresses_at(path):
        return sorted(
            f"{address['ip']}:{subset['ports'][0]['port']}"
            for subset in server.request("GET", path)[1].get("subsets", ())
            for address in subset["addresses"]
        )

    slice_addresses = sorted(
        f"{endpoint['addresses'][0]}:{each['ports'][0]['port']}"
        for each in server.request("GET", SLICES)[1].get("items", ())
        for endpoint in each["endpoints"]
    )
    return addresses_at(ENDPOINTS), slice_addresses, addresses_at(SCHEDULERS)


def next_changes(server):
    """Return the changes to the Endpoints within a second."""
    version = server.request("GET", ENDPOINTS)[1]["metadata"]["resourceVersion"]
    query = f"watch=1&timeoutSeconds=1&resourceVersion={version}"
    with server.watch(f"{ENDPOINTS.removesuffix('/kubernetes')}?{query}") as events:
        return list(events)


def expected_endpoints(*numbers):
    servers = [f"10.0.0.{number}:{7443 if number == 3 else 6443}" for number in numbers]
    return servers, servers, [f"10.0.0.{number}:10259" for number in numbers]


async def wait_for(read, expected):
    await eventually(partial(asyncio.to_thread, read), expected)


async def create(client, name):
    """Create a ConfigMap, retrying while the outcome is unknown."""
    async with asyncio.timeout(TIMEOUT_S):
        while True:
            try:
                await client.create(ConfigMap, {"metadata": {"name": name}}, "default")
            except errors.Unavailable, errors.Timeout:
                continue
            except errors.AlreadyExists:
                pass
            return


@pytest.mark.parametrize("pair", [Pair.H2, pytest.param(Pair.GRPCIO, marks=pytest.mark.long)])
async def test_clients_fail_over_when_a_server_loses_quorum_freezes_or_stops(tmp_path, pair):
    with (
        local_store(tmp_path, members=3) as store,
        api_servers(tmp_path, [[each.listen] for each in store.members]) as servers,
    ):
        one, two, three = servers
        await wait_for(lambda: endpoints(two), expected_endpoints(1, 2, 3))
        # the servers do not overwrite each other's updates
        await wait_for(lambda: next_changes(two), [])
        assert one.request("GET", "/api/v1/namespaces/default/services/kubernetes")[0] == 200
        target = ",".join(f"127.0.0.1:{each.grpc_port}" for each in servers)
        async with (
            dial(target, one.certificates[ADMIN], pair=pair) as channel,
            asyncio.TaskGroup() as tasks,
        ):
            client = ObjectsClient(channel, field_manager="test")
            informers = Informers(client, tasks)
            added = []
            informers.of(ConfigMap, namespace="default").add_handler(
                lambda old, new: added.append(new.metadata.name)
            )
            informers.start()
            await informers.wait_synced()

            store.members[0].pause()
            await wait_for(
                lambda: two.request("POST", MAPS, {"metadata": {"name": "a"}})[0] in (201, 409),
                True,
            )
            await wait_for(lambda: added, ["a"])
            await wait_for(lambda: one.request("GET", f"{MAPS}/a")[1]["message"], errors.NO_QUORUM)
            assert one.request("GET", "/readyz")[0] == 500
            assert one.request("GET", f"{MAPS}?watch=1&resourceVersion=0")[0] == 503
            assert one.request("GET", f"{MAPS}?resourceVersion=0")[0] == 200
            # this user may have been granted a role since quorum was lost
            impersonation = {"Impersonate-User": "stranger"}
            assert one.request("GET", f"{MAPS}?resourceVersion=0", headers=impersonation)[0] == 503
            await create(client, "b")
            await wait_for(lambda: endpoints(two), expected_endpoints(2, 3))
            store.members[0].resume()
            await wait_for(lambda: endpoints(two), expected_endpoints(1, 2, 3))

            two.signal("apiserver", signal.SIGSTOP)
            await create(client, "c")
            await wait_for(lambda: added, ["a", "b", "c"])
            two.signal("apiserver", signal.SIGCONT)
            assert await asyncio.to_thread(three.stop, "apiserver") == 0
            await create(client, "d")
            await wait_for(lambda: added, ["a", "b", "c", "d"])
            await wait_for(lambda: endpoints(one), expected_endpoints(1, 2))
            informers.stop()

        ahead = int(one.request("GET", MAPS)[1]["metadata"]["resourceVersion"]) + 1_000
        query = f"watch=1&allowWatchBookmarks=true&timeoutSeconds=1&resourceVersion={ahead}"
        with one.watch(f"{MAPS}?{query}") as events:
            assert list(events) == []  # a bookmark would lower the client's resourceVersion


async def test_in_flight_transaction_survives_a_short_quorum_loss(tmp_path):
    with local_store(tmp_path, members=1) as store:
        client = etcd.Etcd([store.members[0].listen], None)
        write = etcd.Transaction(guards={"/a": 0}, puts={"/a": b"1"})
        await client.current_revision()
        store.members[0].pause()
        async with asyncio.TaskGroup() as tasks:
            in_flight = tasks.create_task(client.commit(write))
            await asyncio.sleep(0)
            client.has_quorum = False
            with pytest.raises(errors.Unavailable, match=errors.NO_QUORUM):
                await client.commit(write)
            with pytest.raises(errors.Unavailable, match="partly done"), etcd.partly_done():
                await client.commit(write)
            await asyncio.wait([in_flight], timeout=etcd.ATTEMPT_TIMEOUT_S + 0.2)
            store.members[0].resume()
        assert isinstance(in_flight.result(), etcd.Committed)
        await client.close()


@pytest.mark.needs("etcd")
@pytest.mark.parametrize("fault", [signal.SIGKILL, signal.SIGSTOP])
async def test_servers_survive_the_failure_of_one_of_three_etcd_members(tmp_path, fault):
    with (
        local_etcd(tmp_path, members=3) as members,
        api_servers(tmp_path, [[each.listen for each in members]] * 3) as servers,
    ):
        await wait_for(lambda: endpoints(servers[0]), expected_endpoints(1, 2, 3))
        since = servers[0].request("GET", MAPS)[1]["metadata"]["resourceVersion"]
        members[0].process.send_signal(fault)
        for number in range(9):
            body = {"metadata": {"name": f"m{number}"}}
            assert servers[number % 3].request("POST", MAPS, body)[0] == 201
            assert len(servers[(number + 1) % 3].request("GET", MAPS)[1]["items"]) == number + 1
        with servers[2].watch(f"{MAPS}?watch=1&resourceVersion={since}") as events:
            names = [next(events)[1]["metadata"]["name"] for _ in range(9)]
        assert names == [f"m{number}" for number in range(9)]
        servers[2].kill("apiserver")
        await wait_for(lambda: endpoints(servers[0]), expected_endpoints(1, 2))


@pytest.mark.parametrize(
    ("kind", "address", "problem"),
    [("leases", "10.0.0.1", "supported values"), ("lease", "", "requires --advertise-address")],
)
def test_invalid_endpoint_reconciler_config_is_rejected(kind, address, problem):
    with pytest.raises(ConfigError, match=problem):
        Config(endpoint_reconciler_type=kind, advertise_address=address)
