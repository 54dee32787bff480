"""The Transactor: writes are decided on cached objects, and retried if the cache was stale."""

import asyncio
import dataclasses
from collections.abc import Callable

import orjson
import pytest

from pybernetes.component.clock import FakeClock
from pybernetes.component.ids import SequentialIds
from pybernetes.machinery import errors
from pybernetes.machinery.errors import Conflict, Forbidden, Invalid, NotFound, Timeout
from pybernetes.machinery.resource import Json, Resource
from pybernetes.services.apiserver.controllers.service_repair import Repair
from pybernetes.services.apiserver.core.allocators import NodePorts
from pybernetes.services.apiserver.core.watching.entry import Entry, with_version
from pybernetes.services.apiserver.core.watching.lag import Lag
from pybernetes.services.apiserver.core.watching.selection import Selection
from pybernetes.services.apiserver.core.watching.watch_cache import WatchCache
from pybernetes.services.apiserver.storage import paths
from pybernetes.services.apiserver.storage.allocation import IP_ADDRESSES, Allocation, address_key
from pybernetes.services.apiserver.storage.coordination import Worker
from pybernetes.services.apiserver.storage.etcd import (
    Committed,
    KeyValue,
    LeaseLostError,
    Refused,
    Transaction,
)
from pybernetes.services.apiserver.storage.expiry import Leases
from pybernetes.services.apiserver.storage.unreadable import UnreadableObjects
from pybernetes.services.apiserver.writing.namespaces import NAMESPACES
from pybernetes.services.apiserver.writing.registry import store_if_absent
from pybernetes.services.apiserver.writing.transact import (
    Decision,
    Leave,
    Remove,
    Store,
    Transactor,
    value_of,
)
from tests.support.loop import simulate

MAPS = Resource("", "v1", "ConfigMap", "configmaps", namespaced=True)
EVENTS = Resource("", "v1", "Event", "events", namespaced=True)
SERVICES = Resource("", "v1", "Service", "services", namespaced=True)


class FakeStore:
    """An in-memory fake of the etcd calls that the Transactor uses."""

    def __init__(self) -> None:
        self.revision = 1
        self.data: dict[str, KeyValue] = {}
        self.commits = 0
        self.leases: list[int] = []

    async def get(self, key: str) -> KeyValue | None:
        return self.data.get(key)

    async def grant(self, ttl_s: int) -> int:
        self.leases.append(len(self.leases) + 1)
        return self.leases[-1]

    async def is_stale(self, key: str) -> bool:
        return False

    async def commit(self, transaction: Transaction) -> Committed | Refused:
        self.commits += 1
        if transaction.lease and transaction.lease not in self.leases:
            raise LeaseLostError
        current = {key: self.data.get(key) for key in transaction.guards}
        for key, revision in transaction.guards.items():
            stored_entry = current[key]
            if (stored_entry.revision if stored_entry else 0) != revision:
                return Refused(current)
        self.revision += 1
        for key, value in transaction.puts.items():
            created = current[key].created if current.get(key) else self.revision
            self.data[key] = KeyValue(key, value, self.revision, created)
        for key in transaction.deletes:
            self.data.pop(key, None)
        return Committed(self.revision)


class FakeCaches:
    """Watch caches that update only when the test calls `catch_up`."""

    def __init__(self, catch_up: Callable[[], None]) -> None:
        self.revision = 0
        self.lag = Lag()
        self.claims: set[str] = set()
        self.unreadable = UnreadableObjects()
        self._caches: dict[str, WatchCache] = {}
        self._catch_up = catch_up

    async def catch_up(self) -> int:
        self._catch_up()
        return self.revision

    def of(self, resource: Resource) -> WatchCache:
        return self._caches.setdefault(resource.plural, WatchCache())

    def entry_of(self, item: KeyValue, resource: Resource) -> Entry:
        namespace = "default" if resource.namespaced else ""
        raw = with_version(item.value, item.revision)
        return Entry(item.key, namespace, raw, item.revision, lambda tree: {})


class World:
    """A Transactor with a fake store and fake caches."""

    def __init__(self, cidr: str = "10.0.0.0/24") -> None:
        self.store = FakeStore()
        self.caches = FakeCaches(self.catch_up)
        allocation = Allocation(
            lambda: (cidr,),
            NodePorts(30000, 30003),
            clock=FakeClock(),
            ids=SequentialIds(),
        )
        leases = Leases(self.store, FakeClock())
        self.transactor = Transactor(
            self.store, self.caches, allocation, leases, Worker(self.caches)
        )

    async def seed(self, resource: Resource, tree: Json) -> None:
        """Put an object into the store; the caches do not see it yet."""
        key = self.key(resource, tree["metadata"]["name"])
        old = self.store.data.get(key)
        guards = {key: old.revision if old else 0}
        await self.store.commit(Transaction(guards, {key: value_of(tree)}))
        self.store.commits -= 1

    def catch_up(self) -> None:
        """Sync the caches with the store."""
        layout = {
            "namespaces": NAMESPACES,
            "configmaps": MAPS,
            "services": SERVICES,
            "networking.k8s.io": IP_ADDRESSES,
        }
        for key, item in self.store.data.items():
            plural = key.split("/")[2]
            if plural not in layout:
                self.caches.claims.add(key)
            elif item.revision > self.caches.revision:
                entry = self.caches.entry_of(item, layout[plural])
                self.caches.of(layout[plural]).apply(key, entry, item.revision)
        self.caches.claims &= set(self.store.data)
        for entry in list(self.caches.of(IP_ADDRESSES).select("/", Selection())):
            if entry.key not in self.store.data:
                self.caches.of(IP_ADDRESSES).apply(entry.key, None, self.store.revision)
        self.caches.revision = self.store.revision

    def key(self, resource: Resource, name: str) -> str:
        return paths.key(resource, "default" if resource.namespaced else "", name)

    def stored(self, resource: Resource, name: str) -> Json | None:
        stored_entry = self.store.data.get(self.key(resource, name))
        return orjson.loads(stored_entry.value) if stored_entry else None


def tree(resource: Resource, name: str, **rest: object) -> Json:
    return {
        "apiVersion": "v1",
        "kind": resource.kind,
        "metadata": {"name": name, "namespace": "default", "uid": f"uid-of-{name}"},
        **rest,
    }


@pytest.fixture
async def world() -> World:
    created = World()
    await created.seed(NAMESPACES, tree(NAMESPACES, "default", status={"phase": "Active"}))
    created.catch_up()
    return created


def adding(name: str) -> object:
    def decide(old: Json | None) -> Decision:
        assert old is not None
        if name in old["data"]:
            return Leave()
        return Store({**old, "data": {**old["data"], name: "x"}})

    return decide


async def test_a_new_object_costs_one_transaction(world: World) -> None:
    new = tree(MAPS, "a", data={})
    outcome = await world.transactor.write(MAPS, "default", "a", lambda old: Store(new))
    assert outcome.is_new
    assert orjson.loads(outcome.raw)["metadata"]["resourceVersion"] == str(world.store.revision)
    assert world.stored(MAPS, "a") == new
    assert world.store.commits == 1


async def test_decision_on_a_stale_object_is_retried(world: World) -> None:
    await world.seed(MAPS, tree(MAPS, "a", data={}))
    world.catch_up()
    await world.seed(MAPS, tree(MAPS, "a", data={"theirs": "x"}))
    await world.transactor.write(MAPS, "default", "a", adding("ours"))
    stored_entry = world.stored(MAPS, "a")
    assert stored_entry is not None
    assert stored_entry["data"] == {"theirs": "x", "ours": "x"}


async def test_error_from_a_cached_read_is_confirmed_against_the_store(world: World) -> None:
    await world.seed(MAPS, tree(MAPS, "a", data={}))  # the watch cache has not observed this write

    def decide(old: Json | None) -> Decision:
        if old is None:
            raise errors.not_found(MAPS, "a")
        return Remove(old)

    outcome = await world.transactor.write(MAPS, "default", "a", decide)
    assert outcome.is_removed
    assert orjson.loads(outcome.raw)["metadata"]["resourceVersion"] == str(world.store.revision)
    assert world.stored(MAPS, "a") is None
    with pytest.raises(NotFound):
        await world.transactor.write(MAPS, "default", "b", decide)


async def test_no_op_from_a_cached_read_is_confirmed_against_the_store(world: World) -> None:
    await world.seed(MAPS, tree(MAPS, "a", data={"ours": "x"}))
    world.catch_up()
    await world.seed(MAPS, tree(MAPS, "a", data={}))
    await world.transactor.write(MAPS, "default", "a", adding("ours"))
    stored_entry = world.stored(MAPS, "a")
    assert stored_entry is not None
    assert stored_entry["data"] == {"ours": "x"}
    commits = world.store.commits
    await world.transactor.write(MAPS, "default", "a", adding("ours"))
    assert world.store.commits == commits


async def test_namespace_cache_miss_falls_back_to_the_store(world: World) -> None:
    empty = World()
    new = tree(MAPS, "a", data={})
    with pytest.raises(NotFound, match='namespaces "default" not found'):
        await empty.transactor.write(MAPS, "default", "a", lambda old: Store(new))
    await empty.seed(NAMESPACES, tree(NAMESPACES, "default"))
    await empty.transactor.write(MAPS, "default", "a", lambda old: Store(new))
    assert empty.stored(MAPS, "a") == new


async def test_create_in_a_just_terminating_namespace_is_forbidden(world: World) -> None:
    terminating = tree(NAMESPACES, "default", status={"phase": "Terminating"})
    await world.seed(NAMESPACES, terminating)  # the watch cache still shows the namespace as Active
    new = tree(MAPS, "a", data={})
    with pytest.raises(Forbidden, match="because it is being terminated"):
        await world.transactor.write(MAPS, "default", "a", lambda old: Store(new))
    assert world.stored(MAPS, "a") is None


async def test_terminating_namespace_is_reported_before_a_name_that_is_taken(world: World) -> None:
    existing = tree(MAPS, "a", data={})
    await world.seed(MAPS, existing)
    create = store_if_absent(MAPS, "a", Store(existing))
    with pytest.raises(errors.AlreadyExists):
        await world.transactor.write(MAPS, "default", "a", create)
    await world.seed(NAMESPACES, tree(NAMESPACES, "default", status={"phase": "Terminating"}))
    with pytest.raises(Forbidden, match="because it is being terminated"):
        await world.transactor.write(MAPS, "default", "a", create)


def write_after_losing(rounds: int) -> Json:
    """Write a ConfigMap that a concurrent writer modifies just before each of the first commits."""

    async def main(_: object) -> Json:
        world = World()
        await world.seed(NAMESPACES, tree(NAMESPACES, "default", status={"phase": "Active"}))
        await world.seed(MAPS, tree(MAPS, "a", data={}))
        world.catch_up()
        commit = world.store.commit
        key = world.key(MAPS, "a")
        rivals = list(range(rounds))

        async def interfering(transaction: Transaction) -> Committed | Refused:
            await asyncio.sleep(0.1)
            if rivals:
                value = value_of(tree(MAPS, "a", data={"rival": str(rivals.pop())}))
                await commit(Transaction({key: world.store.data[key].revision}, {key: value}))
            return await commit(transaction)

        world.store.commit = interfering
        await world.transactor.write(MAPS, "default", "a", adding("ours"))
        return world.stored(MAPS, "a")["data"]

    return simulate(main, seed=1)


def test_write_succeeds_after_many_conflict_retries() -> None:
    assert write_after_losing(200) == {"rival": "0", "ours": "x"}


def test_write_that_conflicts_until_the_deadline_returns_conflict() -> None:
    with pytest.raises(Conflict, match="too many concurrent writes"):
        write_after_losing(1000)


async def test_events_share_a_lease_that_is_replaced_when_lost(world: World) -> None:
    for name in ("a", "b"):
        new = tree(EVENTS, name)
        await world.transactor.write(EVENTS, "default", name, lambda old, new=new: Store(new))
    assert world.store.leases == [1]
    world.store.leases[:] = [7]
    new = tree(EVENTS, "c")
    await world.transactor.write(EVENTS, "default", "c", lambda old: Store(new))
    assert world.stored(EVENTS, "c") is not None


def service(name: str, **spec: object) -> Json:
    return tree(SERVICES, name, spec={"ports": [{"port": 80}], "ipFamilies": ["IPv4"], **spec})


async def write_service(world: World, new: Json) -> Json:
    name = new["metadata"]["name"]

    def decide(old: Json | None) -> Decision:
        return Store(new)

    await world.transactor.write(SERVICES, "default", name, decide)
    stored_entry = world.stored(SERVICES, name)
    assert stored_entry is not None
    return stored_entry


async def test_cluster_ip_is_allocated_and_released_with_its_service(world: World) -> None:
    created = await write_service(world, service("a"))
    ip_allocation = address_key(created["spec"]["clusterIP"])
    assert ip_allocation in world.store.data
    world.catch_up()

    def remove(old: Json | None) -> Decision:
        assert old is not None
        return Remove(old)

    await world.transactor.write(SERVICES, "default", "a", remove)
    assert ip_allocation not in world.store.data


async def test_allocation_missing_from_the_cache_is_respected() -> None:
    tiny = World("10.0.0.0/30")  # two addresses
    await tiny.seed(NAMESPACES, tree(NAMESPACES, "default"))
    addresses = {
        (await write_service(tiny, service(name)))["spec"]["clusterIP"] for name in ("a", "b")
    }
    assert addresses == {"10.0.0.1", "10.0.0.2"}
    with pytest.raises(errors.Internal, match="range is full"):
        await write_service(tiny, service("c"))
    with pytest.raises(Invalid, match="provided IP is already allocated"):
        await write_service(tiny, service("d", clusterIP="10.0.0.1", clusterIPs=["10.0.0.1"]))


async def test_node_ports_are_allocated_and_released_with_the_service_type(world: World) -> None:
    created = await write_service(world, service("a", type="NodePort"))
    port = created["spec"]["ports"][0]["nodePort"]
    assert f"{paths.CLAIMS}nodeports/{port}" in world.store.data
    conflicting = service("b", type="NodePort")
    conflicting["spec"]["ports"][0]["nodePort"] = port
    with pytest.raises(Invalid, match="provided port is already allocated"):
        await write_service(world, conflicting)
    cluster_ips = {
        "clusterIP": created["spec"]["clusterIP"],
        "clusterIPs": created["spec"]["clusterIPs"],
    }
    await write_service(world, service("a", type="ClusterIP", **cluster_ips))
    assert f"{paths.CLAIMS}nodeports/{port}" not in world.store.data
    assert address_key(cluster_ips["clusterIP"]) in world.store.data


async def test_in_a_new_service_only_ports_of_one_number_share_a_node_port(world: World) -> None:
    ports = [{"port": 53}, {"port": 80}, {"port": 53, "protocol": "UDP"}]
    created = await write_service(world, service("a", type="NodePort", ports=ports))
    tcp, other, udp = (port["nodePort"] for port in created["spec"]["ports"])
    assert tcp == udp != other
    free = min({30000, 30001, 30002} - {tcp, other})
    ports = [{"port": 53, "nodePort": free}, {"port": 54, "protocol": "UDP", "nodePort": free}]
    with pytest.raises(Invalid, match=r"ports\[1\].nodePort: .* already allocated"):
        await write_service(world, service("b", type="NodePort", ports=ports))


async def test_a_health_check_port_that_is_taken_is_an_internal_error(world: World) -> None:
    spec = {"type": "LoadBalancer", "externalTrafficPolicy": "Local", "healthCheckNodePort": 30001}
    await write_service(world, service("a", **spec))
    with pytest.raises(errors.Internal, match="NodePort 30001: provided port is already allocated"):
        await write_service(world, service("b", **spec))


async def test_repair_restores_missing_claims_and_releases_unused_ones_later(world: World) -> None:
    kept = await write_service(world, service("a", type="NodePort"))
    needed = {*world.store.data}
    await write_service(world, service("b", type="NodePort"))
    del world.store.data[world.key(SERVICES, "b")]
    await world.seed(IP_ADDRESSES, tree(IP_ADDRESSES, "10.9.9.9"))  # of another manager
    before = {*world.store.data}
    del world.store.data[address_key(kept["spec"]["clusterIP"])]
    repair = Repair(world.store, world.caches, world.transactor.allocation, None, FakeClock())
    for expected in (before, needed | {address_key("10.9.9.9")}):
        world.catch_up()
        await repair.reconcile()
        assert {*world.store.data} == expected


async def test_just_released_ip_and_port_can_be_allocated(world: World) -> None:
    requested = {
        "type": "NodePort",
        "clusterIP": "10.0.0.9",
        "clusterIPs": ["10.0.0.9"],
        "ports": [{"port": 1, "nodePort": 30001}],
    }
    await write_service(world, service("old", **requested))
    world.catch_up()
    await world.transactor.write(SERVICES, "default", "old", lambda old: Remove(old or {}))
    assert await write_service(world, service("new", **requested))


async def test_ip_allocation_uses_the_canonical_form() -> None:
    world = World("fd00::/112")
    await world.seed(NAMESPACES, tree(NAMESPACES, "default"))
    non_canonical = "FD00:0::5"
    await write_service(world, service("web", clusterIP=non_canonical, clusterIPs=[non_canonical]))
    ip_allocation = world.store.data[address_key("fd00::5")]
    assert orjson.loads(ip_allocation.value)["metadata"]["name"] == "fd00::5"
    with pytest.raises(Invalid, match="already allocated"):
        await write_service(world, service("other", clusterIP="fd00::5", clusterIPs=["fd00::5"]))


async def drop_next_response(world: World, meanwhile: Json) -> None:
    """Make the next commit succeed, lose its response, and conflict with `meanwhile` on retry."""
    commit = world.store.commit

    async def late(transaction: Transaction) -> Committed | Refused:
        world.store.commit = commit  # type: ignore[method-assign]
        await commit(transaction)
        await world.seed(MAPS, meanwhile)
        result = await commit(transaction)
        assert isinstance(result, Refused)
        return dataclasses.replace(result, is_doubtful=True)

    world.store.commit = late  # type: ignore[method-assign]


async def test_create_with_a_lost_response_is_recognised_by_uid(world: World) -> None:
    new = tree(MAPS, "a")
    new["metadata"]["uid"] = "u1"
    await drop_next_response(world, {**new, "data": {"by": "others"}})
    outcome = await world.transactor.write(MAPS, "default", "a", lambda old: Store(new))
    assert outcome.is_new


async def test_update_with_an_unknown_outcome_times_out_instead_of_repeating(world: World) -> None:
    await world.seed(MAPS, tree(MAPS, "a", data={"n": "1"}))
    world.catch_up()
    await drop_next_response(world, tree(MAPS, "a", data={"n": "others"}))
    with pytest.raises(Timeout, match="the store timed out"):
        await world.transactor.write(MAPS, "default", "a", lambda old: Store(tree(MAPS, "a")))


async def test_admission_review_runs_on_each_attempt_and_can_reject(world: World) -> None:
    await world.seed(MAPS, tree(MAPS, "a", data={}))
    world.catch_up()
    await world.seed(MAPS, tree(MAPS, "a", data={"theirs": "x"}))
    reviews = 0

    async def count() -> None:
        nonlocal reviews
        reviews += 1

    await world.transactor.write(MAPS, "default", "a", adding("ours"), review=count)
    assert reviews == 2  # once on the stale object, once on the current one

    async def refuse() -> None:
        raise errors.forbidden(MAPS, "a", "no")

    with pytest.raises(Forbidden):
        await world.transactor.write(MAPS, "default", "a", adding("more"), review=refuse)
    stored_entry = world.stored(MAPS, "a")
    assert stored_entry is not None
    assert "more" not in stored_entry["data"]
