"""Packets vanish between the sides that a node fault cuts, and nowhere else."""

import asyncio
import os
import socket
from contextlib import ExitStack, asynccontextmanager, suppress
from ipaddress import IPv4Network

import pytest

from pybernetes.cluster import run_dir
from pybernetes.cluster.spec import load
from pybernetes.component import fault_directory
from pybernetes.contracts.node_faults import CONTROL_PLANE, OUTSIDE, Fault, Kind, NodeFaults
from pybernetes.linux.pids import wait_gone
from pybernetes.operations.faults import service_faults
from pybernetes.services.proxy.core.firewall import fault_table
from pybernetes.services.proxy.sync import snapshot
from pybernetes.testing.ports import free_port
from tests.support.bridge_filter import in_bridge_namespace, turn_off_bridge_filter
from tests.support.fault_lab import BROADCAST_PORT, CONNECT_ONLY, IMAGE, NODES, PATIENCE_S, TCP, Lab
from tests.support.image_layers import archive, busybox
from tests.support.local_cluster import PYBERNETES, run
from tests.support.rootless_user import rootless_user
from tests.support.waiting import until

pytestmark = [pytest.mark.needs("root", "busybox", "nft"), pytest.mark.timeout(300)]

QUIET_S = 0.3
"""How much longer than the slowest response a cut connection must stay silent."""


def fault(kind, *nodes, peers=()):
    return Fault(kind, frozenset(nodes), frozenset(peers))


FAULTS = {
    "stop node-1": [fault(Kind.STOP, "node-1")],
    "pause node-2": [fault(Kind.PAUSE, "node-2")],
    "isolate node-1": [fault(Kind.ISOLATE, "node-1")],
    "isolate a zone": [fault(Kind.ISOLATE, "node-2", "node-3")],
    "isolate from a node": [fault(Kind.ISOLATE, "node-2", peers=["node-3"])],
    "two faults": [
        fault(Kind.ISOLATE, "node-1", peers=[CONTROL_PLANE]),
        fault(Kind.ISOLATE, "node-3", peers=["node-1"]),
    ],
}


class Owner:
    """Runs `pybernetes` for a cluster of root."""

    def __init__(self, home):
        self.home = home

    def run(self, *arguments):
        environment = {**os.environ, "PYBERNETES_PROXY_RESOLV_CONF": os.devnull}
        return run(PYBERNETES, *arguments, f"--data-dir={self.home / 'data'}", env=environment)

    def up(self, *flags):
        return self.run("up", *flags, f"--api-port={free_port()}", f"--owner={os.getpid()}")


@pytest.fixture(scope="module", params=["root", "rootless"])
def cluster(request, pyb_factory, tmp_path_factory):
    with ExitStack() as stack:
        if "rootless" in request.param:
            owner = stack.enter_context(rootless_user())
        else:
            owner = Owner(tmp_path_factory.mktemp("faults"))
            stack.callback(owner.run, "down", "--purge")
        owner.up("--nodes=3", "--runtime=process")
        (owner.home / "image.tar").write_bytes(archive(IMAGE, busybox()))
        owner.run("load", owner.home / "image.tar")
        spec = load(owner.home / "data")
        turn_off_bridge_filter(spec)
        pyb = stack.enter_context(pyb_factory.existing(spec.kubeconfig)).namespace()
        yield Lab(spec, pyb, owner.run)
        log = (spec.logs / "proxy.log").read_text().splitlines()
        # A proxy retries while a rootless cluster's network is gone.
        assert [line for line in log if "level=error" in line and "will retry" not in line] == []


@pytest.fixture
def lab(cluster):
    cluster.wait_ready()
    yield cluster
    cluster.run("node", "heal")


async def ask_all(connections):
    await finish({connection: asyncio.create_task(connection.ask()) for connection in connections})


async def finish(requests):
    if requests:
        await asyncio.wait(requests.values(), timeout=PATIENCE_S)
    failures = {
        str(connection.way): repr(task.exception()) if task.done() else "silent"
        for connection, task in requests.items()
        if not task.done() or task.exception()
    }
    assert failures == {}


@asynccontextmanager
async def only_cut_ways_are_silent(lab, connections, faults):
    """Send a request on each connection; yield those that wait, by connection."""
    requests = {connection: asyncio.create_task(connection.ask()) for connection in connections}
    waiting = {
        connection: task for connection, task in requests.items() if connection.way.is_cut(faults)
    }
    try:
        await finish({key: task for key, task in requests.items() if key not in waiting})
        await asyncio.sleep(QUIET_S)
        leaks = {
            str(connection.way): task.done() and repr(task.exception())
            for connection, task in waiting.items()
            if task.done() or connection.token in lab.received
        }
        assert leaks == {}
        yield waiting
    finally:
        for task in requests.values():
            task.cancel()
        await asyncio.wait(requests.values())


def is_accepted_on_the_way(lab, way, faults):
    """Return whether a listener that holds no SYNs completes the client's handshake."""
    is_rootless_host = way.sides[0] == OUTSIDE and not lab.spec.privileged
    is_entry_cut = way.name not in ("Service", "localhost") and faults.is_cut(*way.sides[:2])
    return (is_rootless_host or way.name in ("Ingress", "localhost")) and not is_entry_cut


def is_forgotten_by_reboot(way, faults):
    is_at_node = way.name in ("NodePort", "hostPort", "localhost")
    return way.kind == TCP and is_at_node and faults.has(Kind.STOP, way.sides[1])


@pytest.mark.parametrize("name", FAULTS)
def test_exactly_the_cut_ways_fall_silent_and_continue_after_healing(lab, name):
    ways = lab.ways()

    async def scenario():
        old = [lab.connection(way) for way in ways if way.name not in CONNECT_ONLY]
        await ask_all(old)
        faults = lab.record(*FAULTS[name])
        new = [lab.connection(way) for way in ways]
        async with only_cut_ways_are_silent(lab, old + new, faults) as waiting:
            connected = [
                str(connection.way)
                for connection in new
                if connection in waiting and connection.is_connected
                if connection.way.kind == TCP
                if not is_accepted_on_the_way(lab, connection.way, faults)
            ]
            assert connected == []
            lab.record()
            for connection in old:
                if is_forgotten_by_reboot(connection.way, faults):
                    with pytest.raises(ConnectionResetError):
                        await asyncio.wait_for(waiting[connection], PATIENCE_S)
                    del waiting[connection]
            await finish(waiting)

    lab.serve_during(scenario)


def waiting_datagrams(sock):
    datagrams = set()
    with suppress(BlockingIOError):
        while True:
            datagrams.add(sock.recv(99).decode())
    return datagrams


def test_broadcasts_pass_only_between_nodes_that_are_not_cut(lab):
    async def heard_by(sock, expected):
        heard = set()
        async with asyncio.timeout(PATIENCE_S):
            while not heard >= expected:
                heard.add((await asyncio.get_running_loop().sock_recv(sock, 99)).decode())
        return heard | waiting_datagrams(sock)

    async def scenario():
        sockets = {node: lab.broadcast_socket(node) for node in NODES}
        for isolations in (FAULTS["isolate a zone"], FAULTS["isolate from a node"], []):
            faults = lab.record(*isolations)
            for node, sock in sockets.items():
                sock.sendto(node.encode(), ("255.255.255.255", BROADCAST_PORT))
            for node, sock in sockets.items():
                expected = {sender for sender in NODES if not faults.is_cut(sender, node)}
                assert await heard_by(sock, expected) == expected

    lab.serve_during(scenario)


def is_listening(address):
    with socket.socket() as sock:
        return sock.connect_ex(address) == 0


def assert_enforced(lab, ways, faults):
    # A new proxy is ready before its gateway listens.
    gateway = next(way for way in ways if way.name == "Ingress" and way.sides[0] == OUTSIDE)
    until(lambda: is_listening(gateway.address))

    async def scenario():
        async with only_cut_ways_are_silent(lab, map(lab.connection, ways), faults):
            pass

    lab.serve_during(scenario)


def nft(lab, *arguments):
    return in_bridge_namespace(lab.spec, "nft", *arguments)


def fault_tables(lab):
    """Return the family and the name of each of the cluster's fault tables."""
    tables = [tuple(line.split()[1:]) for line in nft(lab, "list", "tables").splitlines()]
    if run_dir.pid_of(lab.spec.run, "network"):
        return [(family, name) for family, name in tables if "-faults-" in name]
    # The host also has the tables of other tests' clusters.
    own_name = fault_table(IPv4Network(lab.spec.pod_cidr))
    return [(family, name) for family, name in tables if name == own_name]


def ready_endpoints(lab, service):
    slices = lab.pyb.list("endpointslices", f"kubernetes.io/service-name={service}")
    return [
        endpoint["addresses"][0]
        for endpoint_slice in slices
        for endpoint in endpoint_slice.get("endpoints") or ()
        if endpoint["conditions"]["ready"]
    ]


async def outcome(connection):
    try:
        async with asyncio.timeout(PATIENCE_S):
            await connection.ask()
    except ConnectionError:
        return "refused"
    return "served"


def test_an_isolated_node_keeps_its_routes_when_its_pods_leave_the_endpoints(lab):
    ways = [way for way in lab.ways() if way.sides[-1] == "node-2" and way.name != "Ingress"]
    faults = lab.record(fault(Kind.ISOLATE, "node-2"))
    # These clients use a current table, which has no endpoint left.
    informed = [
        way
        for way in ways
        if way.name in ("Service", "NodePort", "localhost") and "node-2" not in way.sides[:-1]
    ]
    lab.pyb.patch("pod", "node-2", {"metadata": {"labels": {"node": "gone"}}})
    until(lambda: ready_endpoints(lab, "node-2"), [])
    lab.pyb.settle()

    async def scenario():
        others = [lab.connection(way) for way in ways if way not in informed]
        async with only_cut_ways_are_silent(lab, others, faults):
            for way in informed:
                if way.kind == TCP:
                    assert await outcome(lab.connection(way)) == "refused", way
        lab.record()
        for way in ways:
            if way.name == "Service" and way.kind == TCP:
                assert await outcome(lab.connection(way)) == "refused", way

    try:
        lab.serve_during(scenario)
    finally:
        lab.pyb.patch("pod", "node-2", {"metadata": {"labels": {"node": "node-2"}}})


def test_no_client_learns_that_a_server_has_died_until_healing(lab):
    ways = [way for way in lab.ways() if way.sides[-1] == "node-2" and way.kind == TCP]
    ways = [
        way
        for way in ways
        if way.name not in ("Ingress", *CONNECT_ONLY) and way.sides[0] != "node-2"
    ]

    async def scenario():
        connections = [lab.connection(way) for way in ways]
        await ask_all(connections)
        faults = lab.record(fault(Kind.STOP, "node-2"))
        for connection in connections:
            lab.reset_server_of(connection)
        async with only_cut_ways_are_silent(lab, connections, faults) as waiting:
            lab.record()
            await asyncio.wait(waiting.values(), timeout=PATIENCE_S)
            errors = {type(task.exception()) for task in waiting.values()}
            assert errors == {ConnectionResetError}

    lab.serve_during(scenario)


def saved_ready_services(lab):
    saved = snapshot.load(lab.spec.data_dir / "proxy")
    return {
        entry.key[1]
        for entry in (saved.entries if saved else ())
        for endpoint_slice in entry.slices
        if any(endpoint.conditions.ready for endpoint in endpoint_slice.endpoints)
    }


def test_a_fault_outlasts_the_proxy_and_a_flush_of_its_table(lab):
    ways = lab.ways()
    # The isolated nodes will keep the routes that the next proxy restores.
    until(lambda: saved_ready_services(lab).issuperset(NODES))
    faults = lab.record(*FAULTS["isolate a zone"])
    (table,) = fault_tables(lab)
    family, _ = table
    assert family == "ip"  # WSL 2 lacks the family `bridge`
    service_faults.kill(lab.spec, "proxy")
    assert fault_tables(lab) == [table]
    lab.run("up")  # waits until the proxy is ready
    assert_enforced(lab, ways, faults)
    nft(lab, "delete", "table", *table)
    until(lambda: fault_tables(lab), [table])
    assert_enforced(lab, ways, faults)


def test_a_fault_outlasts_a_handover_and_ends_for_the_old_proxy_too(lab):
    ways = lab.ways()
    relayed = [way for way in ways if way.kind == TCP and way.name in ("Service", "NodePort")]
    old_proxy = run_dir.pid_of(lab.spec.run, "proxy")

    async def scenario():
        connections = [lab.connection(way) for way in relayed]
        await ask_all(connections)
        # A new supervisor replaces the proxy by a handover. It restarts the agents too, which then
        # read the record; with this fault, their nodes stay Ready.
        faults = lab.record(*FAULTS["isolate from a node"])
        service_faults.kill(lab.spec, "supervisor")
        await asyncio.to_thread(lab.run, "up")
        async with only_cut_ways_are_silent(lab, connections, faults) as waiting:
            lab.record()
            await finish(waiting)

    lab.serve_during(scenario)
    assert wait_gone(old_proxy, PATIENCE_S)
    faults = lab.record(*FAULTS["isolate from a node"])
    assert_enforced(lab, ways, faults)
    lab.record()
    assert_enforced(lab, ways, NodeFaults())


def test_a_proxy_removes_the_table_of_a_fault_that_has_ended_without_it(lab):
    lab.record(*FAULTS["pause node-2"])
    fault_directory.write(lab.spec.faults, NodeFaults())
    service_faults.kill(lab.spec, "proxy")
    until(lambda: fault_tables(lab), [])
    lab.run("up")


def test_a_proxy_replaces_the_bridge_table_of_an_earlier_release(lab):
    lab.record(*FAULTS["pause node-2"])
    (table,) = fault_tables(lab)
    _, name = table
    nft(lab, "add", "table", "bridge", name)
    service_faults.kill(lab.spec, "proxy")
    until(lambda: fault_tables(lab), [table])
    lab.run("up")


def test_a_fault_outlasts_a_rootless_network_and_ends_with_down(lab):
    faults = lab.record(*FAULTS["isolate from a node"])
    if not lab.spec.privileged:
        run_dir.end([run_dir.pid_of(lab.spec.run, "network")], 0)
        for pod in lab.pods:
            lab.pyb.wait("pod", pod, has_restarted, timeout_s=PATIENCE_S)
        lab.run("up")
        lab.wait_ready()
        assert_enforced(lab, lab.ways(), faults)
    lab.run("down")
    assert fault_tables(lab) == []
    lab.run("up", f"--owner={os.getpid()}")
    assert fault_tables(lab) == []


def has_restarted(pod):
    (status,) = pod["status"]["containerStatuses"]
    return status["restartCount"] and status["ready"]
