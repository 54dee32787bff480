"""`pybernetes rotate` in a cluster of several machines."""

import base64
import json

import pytest

from tests.support import token_user
from tests.support.machines.clusters import (
    error_of,
    form_cluster,
    join,
    load_on_machines,
    new_token,
    states,
    wait_until_ready,
)
from tests.support.machines.lab import Lab
from tests.support.machines.machine import Machine
from tests.support.python_image import python_archive
from tests.support.waiting import until

pytestmark = [pytest.mark.invariant, pytest.mark.timeout(600), pytest.mark.needs("kubectl")]


def pki(machine: Machine, name: str) -> str:
    return machine.path(machine.data_dir / "pki" / name).read_text()


def status(machine: Machine) -> dict:
    return json.loads(machine.pybernetes("status", "--json"))


def count(machine: Machine, pod: str) -> int:
    return int(machine.kubectl_json("get", "configmap", pod)["data"]["count"])


@pytest.mark.parametrize("transport", ["h2", "grpcio"])
def test_key_rotation_on_all_machines_fails_no_requests(lab: Lab, transport: str) -> None:
    a, b, worker, late = machines = [lab.add(name) for name in ("a", "b", "w", "late")]
    lab.env["PYBERNETES_TRANSPORT"] = transport
    form_cluster([a, b], [worker])
    load_on_machines(python_archive(), b, worker)
    for machine in (b, worker):
        a.kubectl("apply", "-f-", stdin=token_user.manifest(machine.name, machine.name))
        until(lambda name=machine.name: count(a, name) > 0)
    old = a.directory / "old.kubeconfig"
    old.write_text(a.pybernetes("kubeconfig"))
    old_token = a.kubectl("create", "token", "default").strip()
    old_ca = pki(a, "ca.crt")
    old_key = pki(worker, "node-1.key")
    join_token = new_token(a)
    assert "is a worker" in error_of(worker, "rotate", "start")

    b.pybernetes("rotate", "start")
    a.run("kubectl", f"--kubeconfig={old}", "get", "nodes")
    assert status(worker)["rotation"]["phase"] == "sign"
    assert pki(worker, "node-1.key") != old_key
    secret = a.kubectl_json("get", "secret", "-n", "kube-system", "pybernetes-rotation")
    assert b"PRIVATE" not in b"".join(map(base64.b64decode, secret["data"].values()))
    late.pybernetes("join", b.address, f"--token={join_token}", "--runtime=process")
    wait_until_ready(a, late)
    assert "default/b and default/w" in error_of(a, "rotate", "finish")
    a.pybernetes("rotate", "finish", "--force")

    assert len({pki(machine, "ca.crt") for machine in machines}) == 1
    assert old_ca not in pki(a, "ca.crt")
    for machine in (a, b):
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
    form_cluster([a, b, c], [worker])
    load_on_machines(python_archive(), b, worker)
    forged = ("pybernetes-rotation", "--from-literal=serial=9", "--from-literal=sealed=forged")
    a.kubectl("create", "secret", "generic", "-n", "kube-system", *forged)
    c.power_off()
    worker.power_off()
    assert "to install the keys: c and w (if" in error_of(a, "rotate", "start", "--timeout=15")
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
    assert set(states(c).values()) == {"Ready"}
