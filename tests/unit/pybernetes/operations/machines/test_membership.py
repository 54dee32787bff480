"""The rules for admitting and removing machines, tokens, and the plan of each role."""

from dataclasses import replace as changed
from datetime import UTC, datetime, timedelta
from pathlib import Path

import pytest
from msgspec.structs import replace

from pybernetes.cluster import plan, ports
from pybernetes.cluster.pki import subjects
from pybernetes.cluster.spec import NODES_MAX, ClusterError, ClusterSpec, load, save
from pybernetes.cluster.validation import validate
from pybernetes.machinery.errors import BadRequest, Conflict, Forbidden
from pybernetes.operations.machines import core, join, local, token_text
from pybernetes.operations.machines.core import Machine, Report


def worker(name, host, **fields):
    report = Report(address=f"10.0.{host // 256}.{host % 256}")
    return Machine(**{"name": name, "state": core.MEMBER, "report": report, **fields})


def server(name, host, **fields):
    report = Report(address=f"10.0.0.{host}", api_port=6443, port=6445, peer_port=2380)
    return worker(name, host, **{"is_control_plane": True, "report": report, **fields})


CLUSTER = {"a": server("a", 1, subnet=1, nodes=2), "w": worker("w", 2, subnet=4)}


def test_new_machine_gets_the_lowest_free_subnet():
    admitted = core.admit(CLUSTER, "n", worker("n", 9), {"old": 3})
    assert admitted == worker("n", 9, state=core.JOINING, subnet=5, awaits_node=True)
    assert core.admit(CLUSTER, "n", worker("n", 9, subnet=7), {}).subnet == 7
    assert core.admit(CLUSTER, "n", worker("n", 9, subnet=4), {}).subnet == 3


def test_joining_again_keeps_the_subnet_and_the_state():
    assert core.admit(CLUSTER, "w", worker("w", 8), {"w": 4}) == worker("w", 8, subnet=4)


@pytest.mark.parametrize(
    ("id", "wanted", "error", "message"),
    [
        ("n", worker("w", 9), Conflict, "first run `pybernetes remove w`"),
        ("n", worker("n", 1), Conflict, "already has the machine a at 10.0.0.1"),
        ("n", worker("node-2", 9), Conflict, "already has the machine a"),
        ("n", worker("old", 9), Conflict, "already has a Node named old"),
        ("n", worker("No/pe", 9), BadRequest, "--machine-name"),
        ("n", worker("n" * 64, 9), BadRequest, "no more than 63"),
        ("n", worker("n", 9, report=Report(address="127.0.0.1")), BadRequest, "cannot reach"),
        ("n", worker("n", 9, is_control_plane=True), BadRequest, "ports"),
        (
            "n",
            worker("n", 9, report=Report(address="10.0.0.9", version="\x1b")),
            BadRequest,
            "prin",
        ),
        ("w", server("w", 2), Conflict, "has joined as the worker machine w"),
        ("w", worker("other", 2), Conflict, "has joined as the worker machine w"),
        ("a", server("a", 9), Conflict, "store member is at 10.0.0.1:2380"),
    ],
)
def test_invalid_join_request_is_rejected(id, wanted, error, message):
    with pytest.raises(error, match=message):
        core.admit(CLUSTER, id, wanted, {"old": 3})


@pytest.mark.parametrize(
    ("requested", "nodes", "replaced"),
    [
        (worker("w", 9), {"a"}, ["w"]),
        (worker("renamed", 2), {"a"}, ["w"]),
        (worker("w", 2), {"a", "w"}, []),
        (worker("n", 9), set(), []),
        (server("a", 9), set(), ["a"]),
        (server("a", 9), {"node-2"}, []),
        (worker("a", 1), set(), []),
    ],
)
def test_a_new_machine_replaces_only_one_whose_nodes_were_deleted(requested, nodes, replaced):
    assert core.replaced_by(CLUSTER, requested, nodes) == replaced


def test_a_machine_cannot_be_replaced_before_it_has_registered_its_node():
    machines = {"n": core.admit({}, "n", worker("n", 9), {})}
    machines |= core.reported(machines, "n", machines["n"].report)
    assert core.replaced_by(machines, worker("n", 8), set()) == []
    assert core.replaced_by(core.node_seen(machines, "n"), worker("n", 8), set()) == ["n"]


def test_a_clock_may_differ_by_five_minutes():
    now = datetime(2026, 1, 1, 12, tzinfo=UTC)
    late, fine, early = (
        join.clock_problem(now + timedelta(minutes=minutes), now, "a:6445")
        for minutes in (-6, 5, 10)
    )
    assert fine == ""
    assert "(2026-01-01T11:54:00Z) is 6 minutes behind that of a:6445" in late
    assert "is 10 minutes ahead of that of a:6445 (2026-01-01T12:00:00Z)" in early


def test_a_cluster_is_limited_to_200_machines():
    machines = {}
    for number in range(1, NODES_MAX + 1):
        machines[str(number)] = core.admit(machines, str(number), worker(f"m{number}", number), {})
    assert sorted(each.subnet for each in machines.values()) == list(range(1, NODES_MAX + 1))
    with pytest.raises(Forbidden, match="can have 200 machines"):
        core.admit(machines, "n", worker("n", 300), {})


def test_the_last_control_plane_machine_cannot_leave():
    joining = {**CLUSTER, "b": server("b", 3, state=core.JOINING)}
    with pytest.raises(Forbidden, match="a is the only control-plane machine"):
        core.begin_leaving(joining, "a")
    assert core.begin_leaving(joining, "b") == {"b": replace(joining["b"], state=core.LEAVING)}


def test_a_removed_machine_frees_its_name_but_its_secret_stays_revoked():
    machines = {**CLUSTER, **core.forget(CLUSTER, "w", "2026")}
    assert core.admit(machines, "n", worker("w", 2, subnet=4), {}).subnet == 4
    with pytest.raises(Forbidden, match="was removed"):
        core.admit(machines, "w", worker("w", 2), {})


def test_a_removed_control_plane_machine_does_not_add_itself_back_after_a_restore():
    machines = {"a": server("a", 1, epoch=5), "b": server("b", 3, epoch=5)}
    assert (
        core.register({**machines, **core.forget(machines, "b", "2026")}, "b", machines["b"]) == {}
    )


def test_taking_over_a_node_requires_its_certificate():
    late = worker("late", 9, subnet=7)
    assert core.admit(CLUSTER, "n", late, {"late": 7}, is_node=True).subnet == 7
    with pytest.raises(Conflict, match="already has a Node named late"):
        core.admit(CLUSTER, "n", late, {"late": 7})


def test_machine_can_change_its_address_unless_the_address_is_taken():
    assert core.reported(CLUSTER, "w", CLUSTER["w"].report) == {}
    assert core.reported(CLUSTER, "w", Report(address="10.0.0.8")) == {
        "w": worker("w", 8, subnet=4)
    }
    with pytest.raises(Conflict, match="already has the machine a"):
        core.reported(CLUSTER, "w", Report(address="10.0.0.1"))


def test_only_the_latest_removals_are_remembered():
    old = {
        f"r{i}": Machine(name="r", state=core.REMOVED, removed_at=f"{i:04}")
        for i in range(core.REMOVED_MAX)
    }
    changes = core.forget({**old, **CLUSTER}, "w", "2026")
    assert changes == {"r0": None, "w": Machine(name="w", state=core.REMOVED, removed_at="2026")}


def test_a_token_is_short_and_pins_one_certificate_of_a_bundle():
    one, two = (
        b"-----BEGIN CERTIFICATE-----\n%s\n-----END CERTIFICATE-----\n" % body
        for body in (b"AAAA", b"BBBB")
    )
    by_fingerprint = token_text.by_fingerprint(one + b"other text\n" + two)
    assert list(by_fingerprint.values()) == [one, two]
    token = token_text.Token("abc123", "0123456789abcdef", next(iter(by_fingerprint)))
    assert (len(str(token)), token_text.parse(f"{token}\n")) == (50, token)
    for damaged in (str(token)[:-1], str(token).rpartition(".")[0], ""):
        with pytest.raises(ClusterError, match="malformed"):
            token_text.parse(damaged)


def machine(directory, **fields):
    spec = ClusterSpec(directory, machine="m", api_address="192.0.2.1", **fields)
    return changed(spec, ports=ports.choose(spec))


def test_a_worker_runs_no_control_plane_and_gets_only_local_sans():
    spec = machine(Path("/d"), worker=True, stores=0, first_subnet=7)
    assert [each.name for each in plan.processes(spec)] == ["machine", "proxy", "node-1"]
    assert [(each.user, each.hosts) for each in subjects.worker_certificates(spec, "id")] == [
        ("system:node:m", ("10.244.7.1",)),
        ("system:kube-proxy:id", ("127.0.0.1", "localhost")),
    ]


@pytest.mark.parametrize("strict", [True, False])
def test_a_multi_machine_cluster_uses_kubernetes_node_timeouts(strict):
    spec = machine(Path("/d"), strict=strict)
    flags = " ".join(flag for each in plan.processes(spec) for flag in each.flags)
    names = ("grace-s", "taint-period-s", "toleration-s", "heartbeat-s")
    assert [name for name in names if name in flags] == []


def test_a_control_plane_machine_prefers_its_own_servers(tmp_path):
    spec = machine(tmp_path)
    hosts = ("192.0.2.0", "192.0.2.1", "192.0.2.2")
    local.save_servers(
        spec, [(f"{host}:6443", f"{host}:{spec.ports['machine']}") for host in hosts]
    )
    local_address = f"127.0.0.1:{spec.ports['apiserver-grpc']}"
    assert spec.api_servers_file.read_text().split() == [
        local_address,
        "192.0.2.2:6443",
        "192.0.2.0:6443",
    ]
    assert local.servers_file(spec).read_text().split()[0] == local.own_server(spec)


def test_a_machine_is_saved_in_a_format_that_earlier_releases_refuse(tmp_path):
    save(spec := machine(tmp_path))
    assert ('"format": 2' in (tmp_path / "cluster.json").read_text(), load(tmp_path)) == (
        True,
        spec,
    )


@pytest.mark.parametrize(
    ("fields", "message"),
    [
        ({"privileged": False}, "needs root"),
        ({"api_address": "127.0.0.1"}, "an address that other machines can reach"),
        ({"stores": 3}, "one store member on each machine"),
        ({"simulated_nodes": 1}, "simulated"),
        ({"machine": "A_b"}, "--machine-name"),
        ({"tls_sans": "ok.example,*.example,::1,no way"}, "--tls-san: Invalid value: 'no way'"),
        ({"cloud_provider": "aws"}, '--cloud-provider: Unsupported value: "aws"'),
        ({"provider_id": "x://1", "nodes": 2}, "--nodes 1"),
    ],
)
def test_settings_incompatible_with_multi_machine_are_refused(fields, message):
    with pytest.raises(ClusterError, match=message):
        validate(changed(machine(Path("/d")), **fields))
