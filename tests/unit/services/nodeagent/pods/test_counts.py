"""The counters of a node, as a pod's worker drives them on the fake runtime."""

import pytest

from tests.support.one_worker import one_worker
from tests.support.pod_bench import container

GOOD = container("good", "")
BAD = [container(name, "", image="NOT A NAME") for name in ("a", "b")]
NO_VOLUME = {
    "containers": [container("main", "", volumeMounts=[{"name": "v", "mountPath": "/v"}])],
    "volumes": [{"name": "v", "configMap": {"name": "missing"}}],
}


def user_namespace_starts(node) -> tuple[float, float]:
    metrics = node.actions.prober.counts.metrics()
    values = {each.name: each.value for metric in metrics for each in metric.samples}
    prefix = "kubelet_started_user_namespaced_pods"
    return values[f"{prefix}_total"], values[f"{prefix}_errors_total"]


@pytest.mark.parametrize(
    ("spec", "expected"),
    [
        ({"containers": [GOOD]}, (1, 0)),
        ({"containers": [GOOD, *BAD]}, (1, 1)),
        ({"containers": BAD, "hostUsers": True}, (0, 0)),
        (NO_VOLUME, (1, 0)),
    ],
)
async def test_a_failure_of_the_first_containers_counts_once(tmp_path, spec, expected):
    async with one_worker(tmp_path) as node:
        node.run("web", **{"hostUsers": False} | spec)
        await node.start("web")
        await node.retried()
        assert user_namespace_starts(node) == expected


async def test_a_failure_after_an_init_container_is_not_one_of_the_pods_start(tmp_path):
    async with one_worker(tmp_path) as node:
        node.run("web", hostUsers=False, initContainers=[GOOD], containers=BAD)
        await node.start("web")
        status = await node.exit("good", 0)
        assert status.container_statuses[0].state.waiting.reason == "InvalidImageName"
        assert user_namespace_starts(node) == (1, 0)


async def test_each_failed_sandbox_counts(tmp_path):
    async with one_worker(tmp_path) as node:
        node.run("web", hostUsers=False, runtimeClassName="missing")
        await node.start("web")
        starts, errors = user_namespace_starts(node)
        assert starts == errors > 0
