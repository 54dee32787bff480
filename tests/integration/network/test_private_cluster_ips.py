"""A strict rootless cluster, whose ClusterIPs are outside 127/8."""

import os
from contextlib import contextmanager
from ipaddress import IPv4Address

import pytest

from pybernetes.cluster.spec import load
from pybernetes.pytest import CommandError
from tests.support.image_layers import archive
from tests.support.local_cluster import PYBERNETES, run
from tests.support.python_image import ENV, python_layer
from tests.support.rootless_user import NO_USER_NAMESPACES, rootless_user

from .test_rootless_network import CLIENT, SERVICE, WAIT_S, get, web

pytestmark = pytest.mark.timeout(300)

IMAGE = "localhost:1/python:1"
GLOBAL_ADDRESSES = ("busybox", "ip", "-o", "-4", "address", "show", "scope", "global")
OTHER_DNS_SERVER = "192.0.2.53"
RESOLVE = "import socket; print(socket.gethostbyname('web'))"


@pytest.fixture
def user():
    with rootless_user() as user:
        yield user


def deploy(user, pyb):
    user.load(archive(IMAGE, python_layer(), Env=list(ENV)))
    pod = web("a")
    (container,) = pod["spec"]["containers"]
    container["image"] = IMAGE
    container["command"][0] = "python3"
    pyb.apply(pod, SERVICE)


def assert_connected(pyb, spec):
    """Check that the pod reaches its Service and the API, and the host all of their addresses."""
    pod = pyb.wait("pod", "a", "Ready", timeout_s=WAIT_S)
    assert get(pyb.address("web", "http")) == "a"
    service = pyb.get("service", "web")
    cluster_ip = service["spec"]["clusterIP"]
    assert not IPv4Address(cluster_ip).is_loopback
    assert pyb.exec("a", "python3", "-IS", "-c", RESOLVE).strip() == cluster_ip
    (balancer,) = service["status"]["loadBalancer"]["ingress"]
    assert get(f"{balancer['ip']}:64080") == "a"
    assert get(f"{spec.node_ip(1)}:{service['spec']['ports'][0]['nodePort']}") == "a"
    for address in (pod["status"]["podIP"], balancer["ip"]):
        arguments = (address, spec.api_endpoint, str(spec.api_port))
        output = pyb.exec("a", "python3", "-IS", "-c", CLIENT, *arguments)
        assert output.split() == ["200", "200", "200", "200", "echo"]


@pytest.mark.core
def test_pods_and_the_host_reach_services(user, pyb_factory):
    assert "loopback ClusterIPs" not in user.up("--strict")
    with pyb_factory.existing(user.spec.kubeconfig) as cluster:
        pyb = cluster.namespace()
        deploy(user, pyb)
        assert_connected(pyb, user.spec)
        global_addresses = pyb.exec("a", *GLOBAL_ADDRESSES).splitlines()
        assert [line.split()[1] for line in global_addresses] == ["eth0"]
        # Only cluster DNS knows the cluster's names, although the proxy stands in for all servers.
        lookup = ("busybox", "nslookup", "-type=a", "kubernetes.default.svc.cluster.local")
        assert user.spec.kubernetes_address in pyb.exec("a", *lookup)
        with pytest.raises(CommandError, match="can't find"):
            pyb.exec("a", *lookup, OTHER_DNS_SERVER)


def test_traced_pods_reach_services_once_namespaces_are_forbidden(user, pyb_factory):
    user.up("--strict")
    user.run("down")
    up = (*NO_USER_NAMESPACES, PYBERNETES, "up", f"--owner={os.getpid()}")
    assert "partial isolation" in run(*up, prefix=user.prefix)
    with pyb_factory.existing(user.spec.kubeconfig) as cluster:
        pyb = cluster.namespace()
        deploy(user, pyb)
        assert_connected(pyb, user.spec)


def test_an_existing_cluster_is_warned_and_its_copies_get_private_ranges(user, pyb_factory):
    user.up("--no-strict")
    with pyb_factory.existing(user.spec.kubeconfig) as cluster:
        pyb = cluster.namespace()
        deploy(user, pyb)
        pyb.wait("pod", "a", "Ready", timeout_s=WAIT_S)
        user.run("save", "first.tar")
        namespace = pyb.namespace
    user.run("down")
    assert "Not strict: pods see loopback ClusterIPs" in user.up("--strict")

    @contextmanager
    def copy_of(file, name):
        data_dir = user.home / name
        flag = f"--data-dir={data_dir}"
        user.run("up", "--strict", f"--from={file}", flag, f"--owner={os.getpid()}")
        try:
            spec = load(data_dir)
            with pyb_factory.existing(spec.kubeconfig) as cluster:
                assert_connected(cluster.in_namespace(namespace), spec)
                yield flag
        finally:
            user.run("down", "--purge", flag)

    with copy_of("first.tar", "second") as second:
        user.run("save", "second.tar", second)
        with copy_of("second.tar", "third"):
            pass
