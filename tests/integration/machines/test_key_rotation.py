"""`pybernetes rotate` in a cluster of several machines."""

import base64
import json

import pytest

from tests.support import token_user
from tests.support.machines.clusters import form_cluster, join, wait_until_ready
from tests.support.machines.lab import Lab
from tests.support.machines.machine import Machine
from tests.support.waiting import until

pytestmark = [pytest.mark.timeout(600), pytest.mark.needs("kubectl")]


def error_of(machine: Machine, *arguments: str) -> str:
    result = machine.attempt(machine.bin / "pybernetes", *arguments)
    assert (result.returncode, "Traceback" in result.stderr) == (1, False), (
        result.stdout + result.stderr
    )
    return result.stderr


def pki(machine: Machine, name: str) -> str:
    return machine.path(machine.data_dir / "pki" / name).read_text()


def status(machine: Machine) -> dict:
    return json.loads(machine.pybernetes("status", "--json"))


def count(machine: Machine, pod: str) -> int:
    return int(machine.kubectl_json("get", "configmap", pod)["data"]["count"])


@pytest.mark.parametrize("transport", ["h2", "grpcio"])
def test_key_rotation_on_all_machines_fails_no_requests(lab: Lab, transport: str) -> None:
    a, b, c, worker, late = machines = [lab.add(name) for name in ("a", "b", "c", "w", "late")]
    for machine in machines:
        machine.env["PYBERNETES_TRANSPORT"] = transport
    form_cluster([a, b, c], [worker], "--images=never")
    for machine in (b, worker):
        a.kubectl("apply", "-f-", stdin=token_user.manifest(machine.name, machine.name))
        until(lambda name=machine.name: count(a, name) > 0)
    old = a.directory / "old.kubeconfig"
    old.write_text(a.pybernetes("kubeconfig"))
    old_token = a.kubectl("create", "token", "default").strip()
    old_ca, old_key = pki(a, "ca.crt"), pki(worker, "node-1.key")
    join_token = a.pybernetes("token", "create").strip()
    assert "is a worker" in error_of(worker, "rotate", "start")

    b.pybernetes("rotate", "start")
    a.run("kubectl", f"--kubeconfig={old}", "get", "nodes")
    assert status(worker)["rotation"]["phase"] == "sign"
    assert pki(worker, "node-1.key") != old_key
    secret = a.kubectl_json("get", "secret", "-n", "kube-system", "pybernetes-rotation")
    assert b"PRIVATE" not in b"".join(map(base64.b64decode, secret["data"].values()))
    late.pybernetes("join", c.address, f"--token={join_token}", "--runtime=process")
    wait_until_ready(a, late)
    assert "default/b, default/w" in error_of(c, "rotate", "finish")
    c.pybernetes("rotate", "finish", "--force")

    assert len({pki(machine, "ca.crt") for machine in machines}) == 1
    assert old_ca not in pki(a, "ca.crt")
    for machine in (a, b, c):
        assert pki(machine, "sa.key").count("BEGIN") == 1
        server = (f"--server=https://{machine.address}:6443", "--insecure-skip-tls-verify")
        for user in ((f"--kubeconfig={old}",), ("--kubeconfig=/dev/null", f"--token={old_token}")):
            assert "logged in" in a.attempt("kubectl", *user, *server, "get", "--raw=/api").stderr
    for name in ("b", "w"):
        until(lambda name=name, before=count(a, name): count(a, name) > before + 3)  # noqa: B008
        assert a.kubectl("logs", name) == ""
    for machine in machines:
        assert {each["restarts"] for each in status(machine)["processes"]} == {0}


def test_an_offline_machine_blocks_rotation_until_it_returns_or_is_removed(lab: Lab) -> None:
    a, b, c, worker = (lab.add(name) for name in ("a", "b", "c", "w"))
    form_cluster([a, b, c], [worker], "--images=never")
    forged = ("pybernetes-rotation", "--from-literal=serial=9", "--from-literal=sealed=forged")
    a.kubectl("create", "secret", "generic", "-n", "kube-system", *forged)
    c.power_off()
    worker.power_off()
    assert "to install the keys: c, w (if" in error_of(a, "rotate", "start", "--timeout=15")
    assert status(b)["rotation"]["phase"] == "trust"
    c.boot()
    c.pybernetes("up")
    a.pybernetes("remove", "w")
    b.pybernetes("rotate", "start")

    join(late := lab.add("d"), c, control_plane=True)
    late.pybernetes("rotate", "finish")
    assert len({pki(machine, "etcd/ca.crt") for machine in (a, b, c, late)}) == 1
    a.pybernetes("rotate", "start", "--only=ca")
    a.pybernetes("rotate", "finish")
    assert {each["state"] for each in status(c)["machines"]} == {"Ready"}


@pytest.mark.needs("etcd")
def test_a_restore_undoes_a_rotation_and_external_etcd_ca_is_not_rotated(lab: Lab) -> None:
    a, b, worker, host = (lab.add(name) for name in ("a", "b", "w", "host"))
    url = f"http://{host.address}:2379"
    host.start("etcd", f"--listen-client-urls={url}", f"--advertise-client-urls={url}")
    form_cluster([a, b], [worker], "--images=never")
    a.pybernetes("backup", "backup.tar.gz")
    old_ca = pki(a, "ca.crt")
    a.pybernetes("rotate", "start")
    b.pybernetes("down")
    a.pybernetes("down")
    a.pybernetes("restore", "backup.tar.gz", f"--etcd-servers={url}")
    join(b, a, control_plane=True)
    until(lambda: [pki(each, "ca.crt") for each in (b, worker)], [old_ca] * 2)

    assert "external etcd" in error_of(b, "rotate", "start", "--only=store-ca")
    assert "in use: ca, service-account-key." in b.pybernetes("rotate", "start")
    a.pybernetes("rotate", "finish")
    assert old_ca != pki(worker, "ca.crt") == pki(a, "ca.crt")
    assert a.kubectl("get", "--raw=/api/v1/nodes/w/proxy/healthz") == "ok"
