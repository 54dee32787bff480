"""`pybernetes up --etcd-servers`, on Debian's etcd with client certificates."""

import pytest

from tests.support.machines.clusters import RUNTIME
from tests.support.machines.etcd import Etcd
from tests.support.waiting import until

from ..machines.test_join_and_leave import error_of

pytestmark = [pytest.mark.needs("etcd", "etcdctl"), pytest.mark.timeout(240)]


def test_objects_are_stored_in_etcd_and_bad_flags_change_nothing(lab):
    machine = lab.add("one")
    etcd = Etcd(lab.directory / "pki", [machine])
    servers, ca, cert, key = etcd.up_flags
    for flags, message in (
        ((servers, ca), "needs --etcd-certfile, --etcd-keyfile"),
        ((ca,), "--etcd-cafile needs --etcd-servers"),
        (("--etcd-servers=192.0.2.1:2379",), "must be https://HOST:PORT"),
        ((*etcd.up_flags, "--stores=3"), "--stores cannot be used"),
        ((servers, ca, cert, ca.replace("cafile", "keyfile")), "check --etcd-cafile"),
    ):
        assert message in error_of(machine, "up", *flags)
    assert not machine.data_dir.exists()
    env = etcd.etcdctl_env(machine)
    until(lambda: machine.attempt("etcdctl", "endpoint", "health", env=env).returncode, 0)

    assert "store-1" not in machine.pybernetes("up", servers, ca, cert, key, RUNTIME)
    machine.kubectl("create", "configmap", "kept")
    path = "/registry/configmaps/default/kept"
    assert machine.run("etcdctl", "get", "--keys-only", path, env=env).split() == [path]
    assert "holds another cluster" in error_of(machine, "up", "--name=second", *etcd.up_flags)
    machine.pybernetes("down")
    assert "would stay behind" in error_of(machine, "up", "--etcd-servers=")
    machine.pybernetes("up")
    assert machine.kubectl("get", "configmap/kept", "-o=name") == "configmap/kept\n"
    machine.pybernetes("down")
    machine.run("etcdctl", "del", "--prefix", "/registry/", env=env)
    assert "it is empty" in error_of(machine, "up", f"{servers},{servers.partition('=')[2]}")


@pytest.mark.needs("openssl")
def test_etcd_may_have_a_certificate_that_grpcio_refuses(lab):
    machine = lab.add("one")
    cert = lab.directory / "etcd.crt"
    key = lab.directory / "etcd.key"
    url = "https://127.0.0.1:2379"
    request = "req -x509 -newkey ed25519 -nodes -subj /CN=etcd -addext subjectAltName=IP:127.0.0.1"
    machine.run("openssl", *request.split(), "-keyout", key, "-out", cert)
    machine.start(
        "etcd",
        f"--data-dir={machine.directory / 'etcd'}",
        f"--listen-client-urls={url}",
        f"--advertise-client-urls={url}",
        f"--cert-file={cert}",
        f"--key-file={key}",
    )
    health = ("etcdctl", f"--endpoints={url}", f"--cacert={cert}", "endpoint", "health")
    until(lambda: machine.attempt(*health).returncode, 0)

    tls_flags = (f"--etcd-cafile={cert}", f"--etcd-certfile={cert}", f"--etcd-keyfile={key}")
    machine.pybernetes("up", "--transport=grpcio", f"--etcd-servers={url}", *tls_flags, RUNTIME)
    assert machine.kubectl("create", "configmap", "kept", "-o=name") == "configmap/kept\n"
