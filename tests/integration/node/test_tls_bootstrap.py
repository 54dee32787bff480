"""TLS bootstrapping: nodes join with a bootstrap token and get and renew certificates
through CSRs.
"""

import asyncio
from collections.abc import AsyncIterator, Iterator
from contextlib import aclosing, asynccontextmanager, suppress
from datetime import datetime, timedelta
from pathlib import Path
from socket import gethostname

import pytest

from pybernetes.api.certificates_v1 import CertificateSigningRequest
from pybernetes.api.core_v1 import Node, Pod, Taint
from pybernetes.client.connect import connect
from pybernetes.client.objects import ObjectsClient
from pybernetes.component.clock import SystemClock
from pybernetes.component.config import ConfigError
from pybernetes.component.rpc.channel import dial
from pybernetes.component.run import serve
from pybernetes.machinery.errors import NotFound
from pybernetes.operations.nodes.joining import create_bootstrap_kubeconfig
from pybernetes.pytest import Cluster, Clusters
from pybernetes.services.nodeagent.app import start
from pybernetes.services.nodeagent.config import Config
from pybernetes.services.nodeagent.core.node.certificates import CLIENT, SERVING
from pybernetes.services.nodeagent.node.credentials import (
    credentials_of,
    renew_certs,
    with_cluster_settings,
)
from pybernetes.testing.ports import free_port
from tests.support import local_cluster
from tests.support.local_cluster import PYBERNETES, LocalCluster, failing, run
from tests.support.waiting import eventually

WAIT_S = 30.0
STATIC_POD = """
apiVersion: v1
kind: Pod
metadata: {name: web}
spec: {containers: [{name: main, image: "web:1"}]}
"""


@pytest.fixture(scope="module")
def no_nodes(pyb_factory: Clusters) -> Iterator[Cluster]:
    with pyb_factory(nodes=0) as cluster:
        yield cluster


async def bootstrap_config(cluster: Cluster, directory: Path, name: str, **flags: object) -> Config:
    """Return the config of a new node with a fresh bootstrap token."""
    assert cluster.spec is not None
    return settings(
        await cluster.arun(create_bootstrap_kubeconfig(cluster.spec)), directory, name, **flags
    )


def settings(kubeconfig: str, directory: Path, name: str, **flags: object) -> Config:
    directory.mkdir(exist_ok=True)
    kubeconfig_path = directory / "join.kubeconfig"
    kubeconfig_path.write_text(kubeconfig)
    defaults = {
        "data_dir": directory / "data",
        "runtime": "fake",
        "listen": f"127.0.0.1:{free_port()}",
    }
    config = Config(node_name=name, bootstrap_kubeconfig=kubeconfig_path, **(defaults | flags))
    return with_cluster_settings(config)


@asynccontextmanager
async def running(config: Config) -> AsyncIterator[None]:
    stop = asyncio.Event()
    agent = asyncio.get_running_loop().create_task(serve(start, config, stop))
    try:
        yield
    finally:
        stop.set()
        await agent


async def until_running(client: ObjectsClient, name: str) -> None:
    async def phases() -> list[str]:
        pods = (await client.list(Pod, "default")).items
        return [pod.status.phase for pod in pods if pod.metadata.name == name]

    await eventually(phases, ["Running"])


async def until_ready(client: ObjectsClient, name: str) -> Node:
    async with asyncio.timeout(WAIT_S):
        since = (await client.list(Node)).resource_version
        node_list = await client.list(Node, field_selector=f"metadata.name={name}")
        nodes = node_list.items
        changes = client.watch(Node, resource_version=since, field_selector=f"metadata.name={name}")
        async with aclosing(changes):
            while not any(
                each.type == "Ready" for node in nodes for each in node.status.conditions
            ):
                nodes = [(await anext(changes)).object]
    return nodes[0]


async def test_node_needs_the_bootstrap_token_only_to_join(
    no_nodes: Cluster, tmp_path: Path
) -> None:
    taint = "gpu=yes:NoSchedule"
    label = "topology.kubernetes.io/zone=one"
    manifest = tmp_path / "manifests" / "web.yaml"
    manifest.parent.mkdir()
    manifest.write_text(STATIC_POD)
    flags = {
        "node_labels": (label,),
        "register_with_taints": (taint,),
        "provider_id": "x://1",
        "pod_manifest_path": manifest.parent,
    }
    config = await bootstrap_config(no_nodes, tmp_path, "newcomer", **flags)
    nameless = Config(bootstrap_kubeconfig=config.bootstrap_kubeconfig, data_dir=tmp_path)
    assert with_cluster_settings(nameless).node_name == gethostname().lower()
    async with connect(no_nodes.kubeconfig) as client:
        async with running(config):
            node = await until_ready(client, "newcomer")
            await until_running(client, "web-newcomer")
        assert (node.spec.pod_cidr, node.spec.provider_id) == (config.pod_cidr, "x://1")
        assert node.metadata.labels["topology.kubernetes.io/zone"] == "one"
        assert node.metadata.annotations["pybernetes.io/ca"] == "pybernetes"
        assert Taint(key="gpu", value="yes", effect="NoSchedule") in node.spec.taints
        requests = await client.list(CertificateSigningRequest)
        by_signer = {each.spec.signer_name.partition("/")[2]: each for each in requests.items}
        assert by_signer["kube-apiserver-client-kubelet"].spec.groups == (
            "system:bootstrappers",
            "system:authenticated",
        )
        assert by_signer["kubelet-serving"].spec.username == "system:node:newcomer"
        # serving CSRs need manual approval
        assert by_signer["kubelet-serving"].status.certificate == ""
        assert config.bootstrap_kubeconfig is not None
        config.bootstrap_kubeconfig.unlink()
        await client.delete(Node, "newcomer")
        async with running(config):
            await until_ready(client, "newcomer")


class SkewedClock(SystemClock):
    """A clock that runs ahead, close to certificate expiry, until `ahead` is reset."""

    ahead = timedelta(days=360)

    def now(self) -> datetime:
        return super().now() + self.ahead


async def test_certificate_renewal_does_not_interrupt_a_watch(
    no_nodes: Cluster, tmp_path: Path
) -> None:
    config = await bootstrap_config(no_nodes, tmp_path, "renewing")
    credentials = await credentials_of(config, SystemClock())
    assert credentials.client is not None
    first = credentials.client.cert.readlink()
    clock = SkewedClock()
    async with dial(credentials.apiserver, credentials.client) as channel:
        client = ObjectsClient(channel, field_manager="nodeagent")
        selector = "metadata.name=renewing"
        since = (await client.list(Node, field_selector=selector)).resource_version
        changes = client.watch(Node, resource_version=since, field_selector=selector)
        async with aclosing(changes), asyncio.timeout(WAIT_S):
            next_event = asyncio.ensure_future(anext(changes))
            renewal = asyncio.ensure_future(
                renew_certs(credentials, config, client, channel, clock)
            )
            while credentials.client.cert.readlink() == first:  # noqa: ASYNC110
                await asyncio.sleep(0.01)
            clock.ahead = timedelta(0)
            await client.create(Node, {"metadata": {"name": "renewing"}})
            assert (await next_event).object.metadata.name == "renewing"
            renewal.cancel()


async def test_failed_renewals_are_counted(no_nodes: Cluster, tmp_path: Path) -> None:
    config = await bootstrap_config(no_nodes, tmp_path, "failing")
    credentials = await credentials_of(config, SystemClock())
    assert credentials.renew_errors == {}
    async with dial(credentials.apiserver, None) as channel:  # without TLS every call fails
        client = ObjectsClient(channel, field_manager="nodeagent", timeout_s=0.1)
        renewal = asyncio.ensure_future(
            renew_certs(credentials, config, client, channel, SkewedClock())
        )
        await eventually(lambda: len(credentials.renew_errors) >= 2)
        renewal.cancel()
    assert credentials.renew_errors.keys() == {CLIENT.file_name, SERVING.file_name}


async def test_invalid_bootstrap_kubeconfig_is_a_config_error(
    no_nodes: Cluster, tmp_path: Path
) -> None:
    config = Config(bootstrap_kubeconfig=no_nodes.kubeconfig, data_dir=tmp_path)
    with pytest.raises(ConfigError, match=r"user\.token: Required value"):
        await credentials_of(config, SystemClock())
    absent = Config(bootstrap_kubeconfig=tmp_path / "absent", data_dir=tmp_path)
    with pytest.raises(ConfigError, match="--bootstrap-kubeconfig: .*absent: No such file"):
        with_cluster_settings(absent)


@pytest.mark.timeout(300)
async def test_joined_node_must_rejoin_before_a_ca_rotation_finishes(
    tmp_path: Path,
) -> None:
    async def until_registered(config: Config) -> None:
        async with connect(cluster.kubeconfig) as client:
            with suppress(NotFound):
                await client.delete(Node, "joined")
            async with running(config):
                await until_ready(client, "joined")

    with local_cluster.running(LocalCluster(tmp_path / "cluster")) as cluster:
        data_dir_flag = f"--data-dir={cluster.data_dir}"
        first = settings(run(PYBERNETES, "token", data_dir_flag), tmp_path / "first", "joined")
        await until_registered(first)
        run(PYBERNETES, "rotate", "start", "--only=ca", data_dir_flag)
        await until_registered(first)
        assert "have the old CA: joined." in failing("rotate", "finish", data_dir_flag)
        second = settings(run(PYBERNETES, "token", data_dir_flag), tmp_path / "second", "joined")
        await until_registered(second)
        run(PYBERNETES, "rotate", "finish", data_dir_flag)
        await until_registered(second)
