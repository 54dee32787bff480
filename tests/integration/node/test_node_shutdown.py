"""Graceful node shutdown: the effect on pods of stopping the node agent."""

import asyncio
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from pybernetes.api.core_v1 import Node, Pod
from pybernetes.client.connect import connect
from pybernetes.client.objects import ObjectsClient
from pybernetes.component.clock import SystemClock
from pybernetes.component.run import serve
from pybernetes.machinery.resource import Json
from pybernetes.operations.joining import create_bootstrap_kubeconfig
from pybernetes.pytest import Cluster, Clusters
from pybernetes.services.nodeagent.app import start
from pybernetes.services.nodeagent.config import Config
from pybernetes.services.nodeagent.node.credentials import with_cluster_settings
from pybernetes.services.nodeagent.node.runtimes import cleanup
from pybernetes.testing.ports import free_port
from tests.support.waiting import eventually

SETTINGS = """
apiVersion: kubelet.config.k8s.io/v1beta1
kind: KubeletConfiguration
shutdownGracePeriod: 20s
shutdownGracePeriodCriticalPods: 10s
"""
CRITICAL = "system-node-critical"


@pytest.fixture(scope="module")
def no_nodes(pyb_factory: Clusters) -> Iterator[Cluster]:
    with pyb_factory(nodes=0) as cluster:
        yield cluster


def pod(name: str, node: str, **spec: Any) -> Json:
    container = {"name": "main", "image": "web:1"}
    return {
        "metadata": {"name": name},
        "spec": {"nodeName": node, "containers": [container]} | spec,
    }


async def wait_for_phase(client: ObjectsClient, phase: str, *names: str) -> dict[str, Pod]:
    """Wait until all named pods are in `phase`, and return the pods by name."""

    async def pods() -> dict[str, Pod]:
        by_name = {
            each.metadata.name: each for each in (await client.list(Pod, "kube-system")).items
        }
        in_phase = {name for name, each in by_name.items() if each.status.phase == phase}
        return by_name if in_phase.issuperset(names) else {}

    return await eventually(pods)


@pytest.mark.parametrize("mode", ["always", "auto"])
async def test_pods_terminate_on_node_shutdown_but_survive_an_agent_stop(
    no_nodes: Cluster, tmp_path: Path, mode: str
) -> None:
    assert no_nodes.spec is not None
    bootstrap_kubeconfig = tmp_path / "join.kubeconfig"
    settings = tmp_path / "kubelet.yaml"
    bootstrap_kubeconfig.write_text(await no_nodes.arun(create_bootstrap_kubeconfig(no_nodes.spec)))
    settings.write_text(SETTINGS)
    name = f"node-{mode}"
    web = f"web-{mode}"
    dns = f"dns-{mode}"
    flags = Config(
        node_name=name,
        bootstrap_kubeconfig=bootstrap_kubeconfig,
        config=settings,
        data_dir=tmp_path / "data",
        runtime="fake",
        listen=f"127.0.0.1:{free_port()}",
        shutdown_on_sigterm=mode,
    )
    config = with_cluster_settings(flags)
    stop = asyncio.Event()
    agent = asyncio.get_running_loop().create_task(serve(start, config, stop))
    async with connect(no_nodes.kubeconfig) as client:
        await client.create(Pod, pod(web, name), "kube-system")
        await client.create(Pod, pod(dns, name, priorityClassName=CRITICAL), "kube-system")
        await wait_for_phase(client, "Running", web, dns)
        stop.set()
        await agent
        pods = await wait_for_phase(client, "Failed" if mode == "always" else "Running", web, dns)
        ready = (await client.get(Node, name)).status.conditions[-1]
    await cleanup(config, SystemClock())
    if mode == "auto":
        assert ready.status == "True"
        return
    assert (ready.status, ready.message) == ("False", "node is shutting down")
    for each in (pods[web], pods[dns]):
        assert each.status.reason == "Terminated"
        assert each.status.message == "Pod was terminated in response to imminent node shutdown."
        conditions = {condition.type: condition.reason for condition in each.status.conditions}
        assert conditions["DisruptionTarget"] == "TerminationByKubelet"
