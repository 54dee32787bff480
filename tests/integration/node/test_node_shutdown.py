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
from pybernetes.operations.nodes.joining import create_bootstrap_kubeconfig
from pybernetes.pytest import Cluster, Clusters
from pybernetes.services.nodeagent.app import start
from pybernetes.services.nodeagent.config import Config
from pybernetes.services.nodeagent.node.credentials import with_cluster_settings
from pybernetes.services.nodeagent.node.runtimes import cleanup
from pybernetes.testing.ports import free_port
from tests.support.pod_bench import container, running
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


async def test_a_shutdown_rejects_new_pods_and_cuts_a_grace_period_short(tmp_path: Path) -> None:
    settings = tmp_path / "kubelet.yaml"
    settings.write_text(SETTINGS.replace("20s", "13s"))  # 3 s for ordinary pods
    main = container("main", "", lifecycle={"preStop": {"sleep": {"seconds": 3600}}})

    async def add_pod_during_shutdown() -> None:
        await node.watch_until(lambda: "Killing" in dict(node.events("slow")))
        node.run("late")

    async with (
        asyncio.TaskGroup() as tasks,
        running(tmp_path, "127.99", "fake", config=settings, shutdown_on_sigterm="always") as node,
    ):
        node.run(
            "slow", containers=[main], restartPolicy="Always", terminationGracePeriodSeconds=3600
        )
        await node.watch_until(lambda: node.pod("slow").status.phase == "Running")
        tasks.create_task(add_pod_during_shutdown())
    statuses = [node.pod(name).status for name in ("slow", "late")]
    assert [(each.phase, each.reason) for each in statuses] == [
        ("Failed", "Terminated"),
        ("Failed", "NodeShutdown"),
    ]
