"""Join and leave: token validation, a worker's credentials, and recovery from interruptions."""

import asyncio
import json
import shutil
import time
from functools import partial

import pytest
import yaml

from pybernetes.cluster.pki import issuer
from pybernetes.cluster.store_data import MEMBER_FILE
from pybernetes.machinery.errors import ApiError
from pybernetes.operations.machines import client as calls
from pybernetes.operations.machines import core, local, roster
from pybernetes.rpc.machines import v1_pb2 as pb
from tests.support.machines.clusters import (
    RUNTIME,
    error_of,
    form_cluster,
    join,
    new_token,
    states,
    wait_until_ready,
)
from tests.support.waiting import until

pytestmark = pytest.mark.timeout(240)

VARIABLE = "PYBERNETES_CONTROLLER_NODE_MONITOR_GRACE_S"
ENCRYPTION = {
    "apiVersion": "apiserver.config.k8s.io/v1",
    "kind": "EncryptionConfiguration",
    "resources": [
        {
            "resources": ["secrets"],
            "providers": [{"aesgcm": {"keys": [{"name": "one", "secret": "a" * 43 + "="}]}}],
        }
    ],
}


def call(machine, server, method, request, retry_s=30):
    """Return the response of the Machines service, or the reason of its error."""

    async def send():
        async with calls.connect(
            local.own_server(server.spec), server.spec.pki / "ca.crt"
        ) as client:
            try:
                return await client.call(getattr(client.stub, method), request, retry_s)
            except ApiError as error:
                return error.reason

    return machine.call(asyncio.run, send())


def assert_bad_tokens_are_refused(server, machine):
    expiring = server.pybernetes("token", "create", "--ttl=1s").strip()
    expired_s = time.monotonic() + 1
    command = ("join", server.address, RUNTIME)
    assert "--token: Required value" in error_of(machine, *command)
    assert "malformed" in error_of(machine, *command, f"--token={expiring[:-1]}")
    assert "fingerprint" in error_of(machine, *command, f"--token={expiring[:24]}{'a' * 26}")
    assert "must be a host name" in machine.attempt("pybernetes", "join", "a..b").stderr
    assert "join port" in error_of(machine, "join", f"{server.address}:6443", f"--token={expiring}")
    time.sleep(max(0.0, expired_s - time.monotonic()))
    assert "the token expired at" in error_of(machine, *command, f"--token={expiring}")
    token = server.pybernetes("token", "create").strip()
    assert "only workers" in error_of(machine, *command, f"--token={token}", "--control-plane")
    assert not machine.data_dir.exists()
    assert server.pybernetes("token", "list").split()[3:5] == [token[:6], "worker"]
    stored = server.kubectl_json("get", "secret", f"join-token-{token[:6]}", "-n=kube-system")
    assert sorted(stored["data"]) == ["expiration", "hash", "role"]
    guessed = pb.JoinRequest(secret="s" * 32, token=f"{token[:7]}{'0' * 16}{token[23:]}")
    assert call(machine, server, "Join", guessed) == "Unauthorized"
    guessed.token = f"{token[:24]}{'a' * 26}"
    assert call(machine, server, "Join", guessed) == "Unauthorized"
    server.pybernetes("token", "revoke", token)
    assert call(machine, server, "Join", pb.JoinRequest(secret="s" * 32, token=token)) == (
        "Unauthorized"
    )


def assert_a_worker_gets_no_keys(server, worker):
    files = sorted(each.name for each in worker.spec.pki.iterdir())
    assert files == [
        "ca.crt",
        "machine.secret",
        "node-1.crt",
        "node-1.key",
        "proxy.crt",
        "proxy.key",
    ]
    assert "is a worker" in error_of(worker, "token", "create")
    assert "is a worker" in error_of(worker, "chaos")
    assert "omit --control-plane" in error_of(worker, "join", server.address, "--control-plane")
    assert "no effect on a worker" in error_of(worker, "up", "--certificate-lifetime=1h")
    secret = local.secret(worker.spec)
    report = pb.Report(address=worker.address, api_port=1, port=2)
    rejoin = pb.JoinRequest(secret=secret, name=worker.name, report=report)
    response = call(worker, server, "Join", rejoin)
    assert (dict(response.files), dict(response.environment)) == ({}, {})
    rejoin.control_plane = True
    assert call(worker, server, "Join", rejoin) == "Conflict"
    assert call(worker, server, "List", pb.ListMachinesRequest(secret="guess")) == "Unauthorized"
    sync = pb.SyncRequest(
        secret=secret, report=report, certificates={"ca.key": b"", "proxy.crt": b""}
    )
    assert call(worker, server, "Sync", sync) == "BadRequest"
    for name in ("node-1", "proxy"):
        identity = (
            f"--client-certificate={worker.spec.pki / name}.crt",
            f"--client-key={worker.spec.pki / name}.key",
        )
        server_flags = (
            f"--server=https://{server.address}:6443",
            f"--certificate-authority={worker.spec.pki}/ca.crt",
        )
        can_i = ("auth", "can-i", "get", "secrets/pybernetes-machines", "-n=kube-system")
        result = worker.attempt(
            "kubectl", "--kubeconfig=/dev/null", *server_flags, *identity, *can_i
        )
        assert result.stdout.split()[:1] == ["no"], result.stderr


@pytest.mark.core
def test_a_worker_needs_a_valid_token_and_stops_once_it_is_removed(lab):
    server = lab.add("server")
    worker = lab.add("worker", subnet=1)
    form_cluster([server])
    assert_bad_tokens_are_refused(server, worker)
    join(worker, server)
    assert (worker.spec.images, states(worker)) == (
        "always",
        {"server": "Ready", "worker": "Ready"},
    )
    assert_a_worker_gets_no_keys(server, worker)
    assert "only control-plane machine" in error_of(server, "leave")
    assert "still running" in error_of(server, "remove", "worker")

    worker.power_off()
    server.pybernetes("remove", "worker")
    worker.boot()
    assert "no longer in its cluster" in error_of(worker, "up")
    assert server.kubectl("get", "nodes", "-o=name").split() == ["node/server"]
    assert server.kubectl("get", "clusterrolebindings", "-l=pybernetes.io/proxy", "-o=name") == ""


@pytest.mark.needs("etcd", "etcdctl")
def test_a_control_plane_machine_on_etcd_is_ready_only_as_a_member(lab):
    """Unlike a store member, an external etcd also serves a joining or a removed machine."""
    first = lab.add("first")
    second = lab.add("second")
    host = lab.add("host")
    url = f"http://{host.address}:2379"
    host.start("etcd", f"--listen-client-urls={url}", f"--advertise-client-urls={url}")
    until(lambda: first.attempt("etcdctl", f"--endpoints={url}", "get", "key").returncode == 0)
    form_cluster([first], [], f"--etcd-servers={url}")
    join(second, first, control_plane=True)
    assert states(first) == {"first": "Ready", "second": "Ready"}

    second.power_off()
    first.pybernetes("remove", "second")
    second.boot()
    result = second.attempt("pybernetes", "up")
    assert "no longer in its cluster" in result.stderr
    assert "machine is ready" not in result.stdout
    assert first.kubectl("get", "nodes", "-o=name").split() == ["node/first"]


def test_a_reinstalled_worker_joins_once_its_node_is_deleted_on_grpcio(lab):
    server = lab.add("server")
    worker = lab.add("worker")
    form_cluster([server], [worker], "--kubernetes-version=1.32", "--transport=grpcio")
    assert worker.spec.transport == "grpcio"
    lab.env["PYBERNETES_TRANSPORT"] = "grpcio"  # from here on, also for the commands
    until(
        lambda: [each.awaits_node for each in roster.saved_copy(server.spec).values()], [False] * 2
    )
    old_secret = local.secret(worker.spec)
    worker.power_off()
    shutil.rmtree(worker.data_dir)
    worker.boot()
    command = ("join", server.address, f"--token={new_token(server)}", RUNTIME)
    assert "already has the machine worker" in error_of(worker, *command)
    server.kubectl("delete", "node/worker")
    worker.pybernetes(*command)
    wait_until_ready(server, worker)
    node = server.kubectl_json("get", "node/worker")
    assert node["status"]["nodeInfo"]["kubeletVersion"] == "v1.32.0"
    request = pb.ListMachinesRequest(secret=old_secret)
    assert call(worker, server, "List", request) == "Unauthorized"


def assert_a_cut_off_machine_is_named(cut_off, server, worker):
    def reports(machine, command, text):
        result = machine.attempt("pybernetes", command)
        return result.returncode, text in result.stdout + result.stderr

    problem = f"{cut_off.name} is down or cut off from the store"
    checks = [
        (cut_off, "status", f"{cut_off.name} is cut off from the store, and cannot reach", 1),
        (worker, "status", problem, 1),
        (server, "why", problem, 0),
    ]
    for machine, command, text, code in checks:
        until(partial(reports, machine, command, text), (code, True))


@pytest.mark.timeout(480)
def test_invalid_join_and_leave_commands_change_neither_cluster(lab):
    one, two, three, other = (lab.add(name) for name in ("one", "two", "three", "other"))
    form_cluster([one, two, three])
    other.env[VARIABLE] = "50"
    form_cluster([other])
    del other.env[VARIABLE]
    key = (other.spec.pki / "ca.key").read_bytes()
    token = one.pybernetes("token", "create", "--control-plane")
    command = ("join", one.address, f"--token={token.strip()}")
    assert "add --control-plane" in error_of(other, *command)
    assert "belongs to another cluster" in error_of(other, *command, "--control-plane")
    assert ((other.spec.pki / "ca.key").read_bytes(), states(other)) == (
        key,
        {"other": "Ready"},
    )
    assert list(states(one)) == ["one", "three", "two"]
    other.pybernetes("down")
    other.pybernetes("up", env={VARIABLE: ""})
    other.pybernetes("up", env={VARIABLE: ""})
    assert VARIABLE not in other.spec.environment

    other.pybernetes("down", "--purge")
    other.pybernetes(*command)  # with --runtime=auto, `images` queries the API
    assert other.pybernetes("images").split() == ["NAME", "ID", "SIZE"]
    assert [each["api"] for each in json.loads(other.pybernetes("list", "--json"))] == [""]

    lab.isolate(three)
    assert_a_cut_off_machine_is_named(three, one, other)
    three.pybernetes("down")
    assert "run `pybernetes leave`" in error_of(three, "up", "--api-address=192.0.2.99")
    refusal = error_of(two, "leave")
    assert "remove the dead machine first" in refusal
    assert f"three ({three.address})" in refusal
    machines = json.loads(one.attempt("pybernetes", "status", "--json").stdout)["machines"]
    assert [each["state"] for each in machines if each["name"] == "two"] == ["Ready"]
    assert not one.kubectl_json("get", "node/two")["spec"].get("unschedulable")
    one.pybernetes("remove", "three")
    request = pb.LeaveRequest(secret=local.secret(two.spec))
    assert call(two, two, "Leave", request, retry_s=0) == "ServiceUnavailable"
    assert states(one)["two"] == "Ready"
    (two.data_dir / "backup-credentials.json").touch()
    (two.data_dir / "replaced.1").mkdir()
    assert "replaced.1 still has keys" in two.pybernetes("leave")
    assert not (two.data_dir / "backup-credentials.json").exists()


def test_a_worker_renews_its_certificates_even_if_they_expired_during_downtime(lab):
    server = lab.add("server")
    worker = lab.add("worker")
    form_cluster([server], [worker], "--certificate-lifetime=10s")
    certificate = worker.spec.pki / "node-1.crt"
    first = certificate.read_bytes()
    until(lambda: certificate.read_bytes() != first)  # at half of its lifetime
    assert issuer.is_issued_by(certificate, server.spec.pki / "ca.crt")
    worker.power_off()
    time.sleep(10)
    worker.boot()
    worker.pybernetes("up")
    assert server.kubectl("get", "--raw=/api/v1/nodes/worker/proxy/healthz") == "ok"


def interrupt(machine, has_reached_step, *arguments):
    """Run a command, and power the machine off as soon as the command has reached a step."""
    process = machine.start("pybernetes", *arguments)
    while not has_reached_step():
        assert process.poll() in (None, 0)
        time.sleep(0.01)  # `until` would miss the short steps
    machine.power_off()
    machine.boot()


@pytest.mark.invariant
@pytest.mark.timeout(900)
def test_join_and_leave_can_be_retried_after_a_power_failure(lab):
    one, two, three = (lab.add(name) for name in ("one", "two", "three"))
    (one.directory / "encryption.yaml").write_text(yaml.safe_dump(ENCRYPTION))
    one.env["PYBERNETES_APISERVER_ENCRYPTION_PROVIDER_CONFIG"] = f"{one.directory}/encryption.yaml"
    form_cluster([one, two], [], "--tls-san=api.example")
    one.kubectl("create", "secret", "generic", "kept", "--from-literal=key=value")
    token = new_token(one, control_plane=True)
    command = ("join", one.address, f"--token={token}", "--control-plane", RUNTIME)
    spec = one.spec
    store = three.data_dir / "store-1"

    def state():
        machines = core.present(roster.saved_copy(spec)).values()
        return next((each.state for each in machines if each.name == "three"), None)

    interrupt(three, (three.data_dir / "cluster.json").exists, *command)
    interrupt(three, state, *command)
    three.pybernetes("leave")
    assert states(two) == {"one": "Ready", "two": "Ready"}

    for in_join, in_leave in (
        (state, lambda: state() != core.MEMBER),
        ((store / MEMBER_FILE).exists, lambda: not (three.spec.run / "store-1.pid").exists()),
        (lambda: state() == core.MEMBER, lambda: state() is None),
    ):
        interrupt(three, in_join, *command)
        three.pybernetes(*command)
        wait_until_ready(three, one, two, three)
        secret = three.kubectl_json("get", "secret/kept", "--tls-server-name=api.example")
        assert secret["data"] == {"key": "dmFsdWU="}
        interrupt(three, in_leave, "leave")
        three.pybernetes("leave")
        assert states(two) == {"one": "Ready", "two": "Ready"}
        assert not three.spec.pki.exists()
