"""An API server with several workers is one API server to its clients."""

import gzip
import os
import shutil
import signal
import subprocess
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from contextlib import AsyncExitStack, ExitStack, closing, contextmanager, suppress
from http.client import HTTPException
from pathlib import Path

import orjson
import pytest

import pybernetes
from pybernetes import own_process
from pybernetes.api.core_v1 import ConfigMap
from pybernetes.client import ObjectsClient
from pybernetes.cluster.pki import issuer
from pybernetes.component.rpc.channel import dial
from pybernetes.linux.pids import start_time
from pybernetes.services.apiserver.workers import sockets
from tests.support.apiserver_process import ADMIN, BOB, ApiServerProcess
from tests.support.custom_resources import define
from tests.support.local_cluster import LocalCluster
from tests.support.scrapes import Scrape
from tests.support.waiting import until, until_logged

MAPS = "/api/v1/namespaces/default/configmaps"
BINDINGS = "/apis/rbac.authorization.k8s.io/v1/clusterrolebindings"
POLICY = {
    "apiVersion": "audit.k8s.io/v1",
    "kind": "Policy",
    "rules": [{"level": "Request", "verbs": ["create"], "omitStages": ["RequestReceived"]}],
}

# Python's ssl leaks a socket that is reset before its handshake, as when a worker is killed.
pytestmark = pytest.mark.filterwarnings("ignore:unclosed <ssl.SSLSocket:ResourceWarning")


@pytest.fixture
def server(tmp_path):
    server = ApiServerProcess(tmp_path, "pybernetes")
    issuer.make_signing_key(tmp_path / "sa.key")
    (tmp_path / "policy.yaml").write_bytes(orjson.dumps(POLICY))
    server.flags = (
        "--workers=2",
        f"--service-account-key={tmp_path / 'sa.key'}",
        f"--audit-policy-file={tmp_path / 'policy.yaml'}",
        "--audit-log-compress",
        f"--audit-log-path={tmp_path / 'audit' / 'audit.log'}",
        "--audit-log-maxsize=1",
    )
    with server.running():
        yield server


def children(pid):
    return [int(each) for each in Path(f"/proc/{pid}/task/{pid}/children").read_text().split()]


def send(connection, method, path, body=None):
    """Return the status, the body, and the prefix of the audit ID, which identifies the worker."""
    raw = None if body is None else orjson.dumps(body)
    connection.request(method, path, raw, {"Content-Type": "application/json"})
    response = connection.getresponse()
    return response.status, orjson.loads(response.read()), response.getheader("Audit-Id")[:24]


@contextmanager
def on_each_worker(server, user=ADMIN):
    """Yield two connections that different workers serve."""
    with ExitStack() as stack:
        found = {}

        def connect():
            connection = stack.enter_context(closing(server.connect(user, timeout_s=60)))
            found[send(connection, "GET", "/version")[2]] = connection
            return len(found)

        until(connect, 2)
        yield list(found.values())


async def test_long_lived_connections_are_spread_evenly_among_short_ones(server):
    async with AsyncExitStack() as stack:
        for number in range(12):
            address = f"127.0.0.1:{server.grpc_port if number % 3 else server.port}"
            channel = await stack.enter_async_context(dial(address, server.certificates[ADMIN]))
            await ObjectsClient(channel, field_manager="test").list(ConfigMap, "default")
            assert server.request("GET", "/version", user=BOB)[0] == 200
        scrape = Scrape(server.request("GET", "/metrics")[1])
    lists = [scrape.sum("apiserver_request_total", resource="configmaps", worker=n) for n in "12"]
    assert sum(lists) == 12
    assert min(lists) >= 4  # a short connection may still count when the next one arrives


@pytest.mark.quick
def test_a_write_is_visible_on_the_other_worker_when_it_returns(server):
    subject = {"kind": "User", "name": BOB}
    role = {"apiGroup": "rbac.authorization.k8s.io", "kind": "ClusterRole", "name": "cluster-admin"}
    binding = {"metadata": {"name": "bob"}, "subjects": [subject], "roleRef": role}
    with on_each_worker(server) as admins, on_each_worker(server, BOB) as bobs:
        for number in range(20):
            writer = admins[number % 2]
            reader = admins[1 - number % 2]
            assert send(writer, "POST", MAPS, {"metadata": {"name": f"m-{number}"}})[0] == 201
            assert send(reader, "GET", f"{MAPS}/m-{number}")[0] == 200
            assert send(writer, "POST", BINDINGS, binding)[0] == 201
            assert [send(each, "GET", MAPS)[0] for each in bobs] == [200, 200]
            assert send(writer, "DELETE", f"{BINDINGS}/bob")[0] == 200
            assert [send(each, "GET", MAPS)[0] for each in bobs] == [403, 403]
        widgets = define(server, "widgets")
        assert [send(each, "GET", widgets)[0] for each in admins] == [200, 200]


def test_workers_share_a_quota_and_one_rotated_audit_log(server):
    hard = {"configmaps": "60"}
    quotas = "/api/v1/namespaces/default/resourcequotas"
    _, quota = server.request("POST", quotas, {"metadata": {"name": "q"}, "spec": {"hard": hard}})
    quota["status"] = {"hard": hard, "used": {"configmaps": "0"}}
    assert server.request("PUT", f"{quotas}/q/status", quota)[0] == 200

    def create(connection):
        body = {"metadata": {"generateName": "m-"}, "data": {"padding": "x" * 50_000}}
        return Counter(send(connection, "POST", MAPS, body)[0] for _ in range(50))

    with on_each_worker(server) as connections, ThreadPoolExecutor(2) as threads:
        for each in connections:  # a consistent read: the worker's cache has the quota
            assert send(each, "GET", quotas)[0] == 200
        statuses = sum(threads.map(create, connections), Counter())
    assert statuses == {201: 60, 403: 40}

    assert server.stop("apiserver") == 0
    files = list((server.directory / "audit").iterdir())
    logs = [gzip.decompress(f.read_bytes()) if f.suffix == ".gz" else f.read_bytes() for f in files]
    events = [orjson.loads(line) for log in logs for line in log.splitlines()]
    creates = [each for each in events if each["objectRef"]["resource"] == "configmaps"]
    assert Counter(each["responseStatus"]["code"] for each in creates) == statuses
    assert len(logs) > 2
    assert max(map(len, logs)) <= 1 << 20


@pytest.mark.invariant
@pytest.mark.parametrize("number", [signal.SIGKILL, signal.SIGSTOP], ids=["killed", "frozen"])
def test_a_failed_worker_is_replaced_and_loses_no_acknowledged_write(server, number):
    (worker,) = children(server.pid("apiserver"))
    acknowledged = []

    def create(connection):
        """Write until the connection breaks or the worker is gone."""
        with suppress(OSError, HTTPException):
            while start_time(worker) and len(acknowledged) < 400:
                _, created, _ = send(connection, "POST", MAPS, {"metadata": {"generateName": "m-"}})
                acknowledged.append(created["metadata"]["name"])

    with on_each_worker(server) as connections, ThreadPoolExecutor(2) as threads:
        writers = threads.map(create, connections)
        until(lambda: len(acknowledged) >= 20)
        os.kill(worker, number)
        list(writers)
    until(lambda: start_time(worker) is None)
    with on_each_worker(server) as connections:
        for each in connections:
            listed = {item["metadata"]["name"] for item in send(each, "GET", MAPS)[1]["items"]}
            assert listed >= set(acknowledged)


def test_a_worker_that_cannot_start_backs_off_while_the_first_one_serves(server):
    (worker,) = children(server.pid("apiserver"))
    policy = server.directory / "policy.yaml"
    hidden = policy.rename(policy.with_suffix(".hidden"))
    os.kill(worker, signal.SIGKILL)
    until_logged(lambda: server.log("apiserver"), "code=1 delay_s=0.2")
    assert server.request("GET", MAPS)[0] == 200
    hidden.rename(policy)
    with on_each_worker(server) as connections:
        assert [send(each, "GET", MAPS)[0] for each in connections] == [200, 200]


def test_no_worker_starts_between_an_upgrade_and_the_next_up(tmp_path, monkeypatch):
    installed = tmp_path / "site-packages" / "pybernetes"
    shutil.copytree(Path(pybernetes.__file__).parent, installed)
    monkeypatch.setenv("PYTHONPATH", str(installed.parent))
    cluster = LocalCluster(tmp_path / "c", nodes=0, simulated_nodes=1)

    def workers():
        return children(cluster.processes()["apiserver"]["pid"])

    def refusals():
        return (cluster.spec.logs / "apiserver.log").read_text().count("no worker is started")

    try:
        cluster.up("--apiserver-workers=2")
        (installed / "new_module.py").touch()
        os.kill(*workers(), signal.SIGKILL)
        until(refusals, 1)
        assert workers() == []
        cluster.kill("apiserver")
        until(refusals, 2)
        cluster.settle()
        assert workers() == []
        cluster.up()
        assert len(workers()) == 1
    finally:
        cluster.down(purge=True)


def test_a_worker_refuses_a_version_that_was_installed_while_it_started():
    command = own_process.command("pybernetes.services.apiserver.workers")
    result = subprocess.run([*command, "2", "older"], input="", capture_output=True, text=True)
    assert (result.returncode, "another version" in result.stderr) == (1, True)


async def test_a_worker_may_report_its_state_after_the_first_one_has_exited():
    first, second = sockets.pair()
    states = []
    with second:
        with first:
            sockets.notify(second, "serving")
            assert first.recv(100) == b"serving"
        sockets.notify(second, "draining")
        await sockets.listen(second, None, states.append)
    assert states == []


def test_workers_end_with_the_first_one_even_if_frozen(server):
    (worker,) = children(server.pid("apiserver"))
    os.kill(worker, signal.SIGSTOP)
    server.kill("apiserver")
    until(lambda: start_time(worker) is None)
    server.start_apiserver()
    with on_each_worker(server):
        (worker,) = children(server.pid("apiserver"))
    assert server.stop("apiserver") == 0
    assert start_time(worker) is None


@pytest.mark.parametrize("transport", ["h2", "grpcio"])
def test_a_cluster_with_three_workers_settles(tmp_path, transport):
    cluster = LocalCluster(tmp_path / "c", nodes=0, simulated_nodes=2, transport=transport)
    try:
        cluster.up("--apiserver-workers=3")
        assert len(children(cluster.processes()["apiserver"]["pid"])) == 2
        cluster.kubectl("create", "deployment", "web", "--image=web", "--replicas=4")
        cluster.settle()
        assert cluster.kubectl_json("get", "deployment", "web")["status"]["readyReplicas"] == 4
        scrape = Scrape(cluster.kubectl("get", "--raw", "/metrics"))
        assert scrape.values("process_cpu_seconds_total", "worker") == {"1", "2", "3"}
    finally:
        cluster.down(purge=True)
