"""Node status and Lease heartbeats, against an in-memory API server."""

import socket
from collections import Counter
from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any

import pytest

from pybernetes.api.coordination_v1 import Lease
from pybernetes.api.core_v1 import Node
from pybernetes.client.events import EventRecorder
from pybernetes.client.objects import ObjectsClient, PatchType
from pybernetes.component.clock import FakeClock
from pybernetes.component.ids import SystemIds
from pybernetes.component.rpc.channel import dial
from pybernetes.contracts import node_agents
from pybernetes.machinery.errors import NotFound
from pybernetes.machinery.resource import Json
from pybernetes.services.nodeagent.cgroups.pods import PodGroups
from pybernetes.services.nodeagent.config import Config
from pybernetes.services.nodeagent.core.node.lease import LEASE_NAMESPACE
from pybernetes.services.nodeagent.core.node.settings import Settings
from pybernetes.services.nodeagent.node.evictions import Evictions
from pybernetes.services.nodeagent.node.heartbeat import Heartbeat
from pybernetes.services.nodeagent.node.host_ports import HostPorts
from pybernetes.services.nodeagent.node.image_gc import ImageGarbageCollector
from pybernetes.services.nodeagent.node.statistics import Statistics
from pybernetes.services.nodeagent.pods.addresses import AddressPool
from pybernetes.services.nodeagent.runtime.fake import FakeRuntime
from tests.support.objects import FakeObjects

pytestmark = pytest.mark.quick


class Bench:
    """A node whose heartbeats are triggered by the test."""

    def __init__(self, api: FakeObjects, client: ObjectsClient, directory: Path) -> None:
        self.api = api
        self.client = client
        self.clock = FakeClock()
        self.runtime = FakeRuntime(Config(), self.clock)
        self.events = EventRecorder(client, component="kubelet", clock=self.clock, ids=SystemIds())
        self.heartbeat = self.new_agent(directory)

    def new_agent(self, directory: Path, **flags: Any) -> Heartbeat:
        config = Config(data_dir=directory, **flags)
        settings = Settings()
        addresses = AddressPool(config.pod_cidr)
        host_ports = HostPorts(tuple, addresses, shares_network=False)
        statistics = Statistics(config, self.runtime, PodGroups(), tuple, self.clock)
        images = ImageGarbageCollector(config, settings, self.runtime, self.clock)
        evictions = Evictions(config, settings, statistics, images, tuple, self.events, self.clock)
        return Heartbeat(
            self.client,
            config,
            settings,
            self.runtime,
            self.clock,
            self.events,
            host_ports,
            evictions,
        )

    async def beat(self, after_s: float = 10) -> None:
        self.clock.advance(after_s)
        await self.heartbeat.beat()

    def node(self) -> Node:
        return self.api.get(Node, "node-1")

    def lease(self) -> Lease:
        return self.api.get(Lease, "node-1", LEASE_NAMESPACE)

    def event_reasons(self) -> list[str]:
        """Return the reasons of the events so far."""
        return [each.split(" of ")[0] for each in self.events.left()]

    def conditions(self) -> dict[str, str]:
        return {each.type: each.status for each in self.node().status.conditions}


@pytest.fixture
async def bench(tmp_path: Path) -> AsyncIterator[Bench]:
    async with FakeObjects() as api, dial(api.target, None) as channel:
        yield Bench(api, ObjectsClient(channel, field_manager="nodeagent"), tmp_path)


async def test_first_heartbeat_registers_the_node_and_its_lease(bench: Bench) -> None:
    await bench.beat()
    assert bench.conditions()["Ready"] == "True"
    assert bench.node().spec.pod_cidr == "10.244.1.0/24"
    assert bench.lease().spec.renew_time == bench.clock.now()


async def test_netlink_error_preserves_the_neighbors_annotation(
    bench: Bench, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    bench.heartbeat = bench.new_agent(tmp_path, external_ip="192.0.2.1")
    await bench.beat()
    before = bench.node().metadata.annotations[node_agents.NEIGHBORS]
    # the kernel rejects this address family
    monkeypatch.setattr(socket, "AF_NETLINK", socket.AF_UNSPEC)
    await bench.beat()
    assert bench.node().metadata.annotations[node_agents.NEIGHBORS] == before
    assert bench.lease().spec.renew_time == bench.clock.now()


async def test_heartbeat_without_changes_only_renews_the_lease(bench: Bench) -> None:
    await bench.beat()
    before = bench.node().metadata.resource_version
    await bench.beat()
    assert bench.node().metadata.resource_version == before
    assert bench.lease().spec.renew_time == bench.clock.now()


async def test_node_marked_unknown_is_ready_after_the_next_heartbeat(bench: Bench) -> None:
    await bench.beat()
    unknown: Json = {"status": {"conditions": [{"type": "Ready", "status": "Unknown"}]}}
    await bench.client.patch(
        Node, "node-1", unknown, patch_type=PatchType.STRATEGIC, subresource="status"
    )
    await bench.beat()
    assert bench.conditions()["Ready"] == "True"


async def test_deleted_node_is_registered_again_and_owns_its_lease(bench: Bench) -> None:
    await bench.beat()
    await bench.client.delete(Node, "node-1")
    await bench.beat()
    assert bench.conditions()["Ready"] == "True"
    [owner] = bench.lease().metadata.owner_references
    assert owner.uid == bench.node().metadata.uid


async def test_a_node_is_ready_before_its_lease_can_be_written(
    bench: Bench, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def refuse(*_arguments: object) -> None:
        raise NotFound('namespaces "kube-node-lease" not found')

    monkeypatch.setattr(bench.heartbeat, "_renew_lease", refuse)
    with pytest.raises(NotFound):
        await bench.beat()
    assert bench.conditions()["Ready"] == "True"


async def test_reboot_cordon_and_runtime_outage_emit_events(bench: Bench) -> None:
    await bench.beat()
    assert bench.event_reasons() == [
        "NodeHasSufficientMemory",
        "NodeHasNoDiskPressure",
        "NodeHasSufficientPID",
    ]
    old_boot_id: Json = {"status": {"nodeInfo": {"bootID": "before"}}}
    await bench.client.patch(Node, "node-1", old_boot_id, subresource="status")
    await bench.client.patch(Node, "node-1", {"spec": {"unschedulable": True}})
    bench.runtime.fault = "container runtime is down"
    await bench.beat()
    assert bench.event_reasons()[3:] == ["NodeNotSchedulable", "Rebooted", "NodeNotReady"]
    assert bench.conditions()["Ready"] == "False"
    bench.runtime.fault = ""
    await bench.beat()
    assert bench.event_reasons()[6:] == ["NodeReady"]


async def test_register_node_false_waits_for_the_node_to_be_created(
    bench: Bench, tmp_path: Path
) -> None:
    bench.heartbeat = bench.new_agent(tmp_path, register_node=False)
    with pytest.raises(NotFound):
        await bench.beat()
    await bench.client.create(Node, {"metadata": {"name": "node-1"}})
    await bench.beat()
    assert bench.conditions()["Ready"] == "True"


async def rest(bench: Bench) -> None:
    """Let the agent watch its Node, and beat until it has seen its own changes."""
    bench.heartbeat.watched_node = lambda: next(iter(bench.api.list(Node)), None)
    await bench.beat()
    await bench.beat()


async def test_at_rest_only_every_fourth_heartbeat_reads_the_node(bench: Bench) -> None:
    await rest(bench)
    bench.api.calls.clear()
    for _ in range(20):
        await bench.beat(2)
    requests = Counter((method, resource) for method, resource, _ in bench.api.calls)
    assert requests == {("Patch", "leases"): 20, ("Get", "nodes"): 5}


async def test_at_rest_each_change_is_reported_by_the_next_heartbeat(bench: Bench) -> None:
    await rest(bench)
    bench.runtime.fault = "container runtime is down"
    await bench.beat(2)
    assert bench.conditions()["Ready"] == "False"
    await rest(bench)
    bench.heartbeat.annotations = lambda: {"example.com/state": "new"}
    await bench.beat(2)
    assert bench.node().metadata.annotations["example.com/state"] == "new"
    await rest(bench)
    await bench.client.patch(Node, "node-1", {"status": {"conditions": None}}, subresource="status")
    await bench.beat(2)
    assert bench.conditions()["Ready"] == "False"
    await rest(bench)
    await bench.client.delete(Node, "node-1")
    await bench.beat(2)
    assert bench.lease().metadata.owner_references[0].uid == bench.node().metadata.uid
