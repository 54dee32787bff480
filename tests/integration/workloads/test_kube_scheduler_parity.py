"""Our scheduler matches kube-scheduler's decisions and reasons for the same nodes and pods."""

import subprocess
from collections.abc import Callable, Iterator
from contextlib import ExitStack
from functools import cache, cached_property
from random import Random
from typing import Any

import msgspec
import pytest

from pybernetes.api.core_v1 import Node, Pod
from pybernetes.api.policy_v1 import PodDisruptionBudget
from pybernetes.machinery import releases
from pybernetes.services.scheduler.core.cluster import COLUMNS_MIN, Cluster
from pybernetes.services.scheduler.core.decide import decide
from pybernetes.services.scheduler.core.framework import PodInfo
from pybernetes.services.scheduler.core.nominations import Nominations
from pybernetes.services.scheduler.core.plugins.registry import profile_of
from pybernetes.services.scheduler.core.preemption import (
    Declined,
    PreemptionEvaluator,
    declined_message,
)
from pybernetes.services.scheduler.core.schedule import Assigned, Unschedulable, schedule
from pybernetes.services.scheduler.core.settings.configuration import settings_of
from tests.support import generated_clusters as generated
from tests.support.apiserver_process import ApiServerProcess, running_apiserver
from tests.support.kube_scheduler import KubeScheduler, program, running_kube_scheduler

KUBE_SCHEDULER = program()
pytestmark = pytest.mark.needs("kube-scheduler")
PODS = 40
KIND = {"apiVersion": "kubescheduler.config.k8s.io/v1", "kind": "KubeSchedulerConfiguration"}


@cache
def release() -> releases.Release:
    """Return kube-scheduler's release."""
    version = subprocess.check_output([KUBE_SCHEDULER, "--version"], text=True).split()[1]
    return releases.Release(int(version.split(".")[1]))


def custom_config() -> Any:
    """Return a KubeSchedulerConfiguration that overrides plugin arguments, weights and order."""
    term = {"matchExpressions": [{"key": generated.ZONE, "operator": "NotIn", "values": ["c"]}]}
    affinity = {
        "requiredDuringSchedulingIgnoredDuringExecution": {"nodeSelectorTerms": [term]},
        "preferredDuringSchedulingIgnoredDuringExecution": [{"weight": 3, "preference": term}],
    }
    shape = [{"utilization": used, "score": score} for used, score in ((0, 2), (40, 10), (100, 1))]
    strategy = {
        "type": "RequestedToCapacityRatio",
        "requestedToCapacityRatio": {"shape": shape},
        "resources": [{"name": "cpu", "weight": 3}, {"name": "memory", "weight": 2}],
    }
    spread = {"maxSkew": 2, "topologyKey": generated.ZONE, "whenUnsatisfiable": "DoNotSchedule"}
    balanced = [{"name": name} for name in ("cpu", "example.com/device", "memory")]
    args = {
        "NodeAffinity": {"addedAffinity": affinity},
        "NodeResourcesFit": {"scoringStrategy": strategy},
        "NodeResourcesBalancedAllocation": {"resources": balanced},
        "InterPodAffinity": {"hardPodAffinityWeight": 40},
        "PodTopologySpread": {"defaultingType": "List", "defaultConstraints": [spread]},
    }
    plugins = {"score": {"enabled": [{"name": "InterPodAffinity", "weight": 7}]}}
    config = [{"name": name, "args": plugin_args} for name, plugin_args in args.items()]
    return {"profiles": [{"plugins": plugins, "pluginConfig": config}]}


class World:
    """A cluster in an API server, mirrored into our scheduler's cache."""

    def __init__(
        self, api: ApiServerProcess, start: Callable[[], KubeScheduler], rng: Random, file: Any
    ) -> None:
        self.api = api
        self._start = start
        self.rng = rng
        self.cluster = Cluster(release())
        (settings,) = settings_of({**KIND, **file})[0].profiles
        self.profile = profile_of(self.cluster, settings)
        for name in generated.NAMESPACES:
            labels = self.request("GET", f"/api/v1/namespaces/{name}")["metadata"]["labels"]
            self.cluster.counts.set_namespace(name, labels)

    @cached_property
    def kube_scheduler(self) -> KubeScheduler:
        """Started at the first pod, so that it has listed the nodes, Services and PDBs."""
        return self._start()

    def request(self, method: str, path: str, body: Any = None) -> Any:
        status, response = self.api.request(method, path, body)
        assert status < 300, response
        return response

    def add_nodes(self, count: int) -> None:
        for manifest in generated.nodes(self.rng, count):
            created = self.request("POST", "/api/v1/nodes", manifest)
            taints = created["spec"]["taints"]  # a controller would remove the not-ready taint
            created["spec"]["taints"] = [each for each in taints if "not-ready" not in each["key"]]
            created = self.request("PUT", f"/api/v1/nodes/{created['metadata']['name']}", created)
            self.cluster.set_node(msgspec.convert(created, Node))

    def add_services(self) -> None:
        for manifest in generated.services(self.rng):
            namespace = manifest["metadata"]["namespace"]
            name = manifest["metadata"]["name"]
            self.request("POST", f"/api/v1/namespaces/{namespace}/services", manifest)
            self.cluster.owners.set_service(namespace, name, manifest["spec"]["selector"])

    def add_pod(self, manifest: Any) -> Pod:
        path = f"/api/v1/namespaces/{manifest['metadata']['namespace']}/pods"
        return msgspec.convert(self.request("POST", path, manifest), Pod)

    def sync_pod(self, pod: Pod) -> Pod:
        """Fetch a pod and, if it is bound, add it to our scheduler's cache."""
        meta = pod.metadata
        live_pod = self.request("GET", f"/api/v1/namespaces/{meta.namespace}/pods/{meta.name}")
        current = msgspec.convert(live_pod, Pod)
        if current.spec.node_name:
            self.cluster.set_pod(current)
        return current

    def remove(self, pod: Pod) -> None:
        meta = pod.metadata
        path = f"/api/v1/namespaces/{meta.namespace}/pods/{meta.name}?gracePeriodSeconds=0"
        self.api.request("DELETE", path)

    def message(self, pod: PodInfo, result: Unschedulable) -> str:
        evaluator = PreemptionEvaluator(self.cluster, Nominations(self.cluster), self.rng)
        text = evaluator.choose(pod, result, self.profile).message
        return declined_message(result, self.profile, "no new claims to deallocate", text)

    def scores(self, pod: PodInfo, names: Any) -> dict[str, dict[str, int]]:
        nodes = [node for node in self.cluster.snapshot() if node.name in names]
        by_node: dict[str, dict[str, int]] = {node.name: {} for node in nodes}
        for prescore in self.profile.prescores:
            prescore.prescore(pod, nodes)
        for plugin, weight in self.profile.scores:
            scores = plugin.normalise({node.name: plugin.score(pod, node) for node in nodes})
            for name, score in scores.items():
                by_node[name][plugin.name] = weight * score
        return by_node


def without_zeros(scores: dict[str, dict[str, int]]) -> dict[str, dict[str, int]]:
    return {
        node: {name: n for name, n in by_plugin.items() if n} for node, by_plugin in scores.items()
    }


@pytest.fixture(scope="module")
def api(tmp_path_factory: pytest.TempPathFactory) -> Iterator[ApiServerProcess]:
    with running_apiserver(tmp_path_factory.mktemp("api"), "pybernetes") as server:
        for name, labels in generated.NAMESPACES.items():
            server.add_namespace(name)
            status, _ = server.request(
                "PATCH",
                f"/api/v1/namespaces/{name}",
                {"metadata": {"labels": labels}},
                headers={"Content-Type": "application/merge-patch+json"},
            )
            assert status == 200
        for number in range(PODS):
            manifest = {"metadata": {"name": f"class-{number}"}, "value": number}
            path = "/apis/scheduling.k8s.io/v1/priorityclasses"
            assert server.request("POST", path, manifest)[0] == 201
        yield server


@pytest.fixture
def world(api: ApiServerProcess, request: pytest.FixtureRequest) -> Iterator[World]:
    assert KUBE_SCHEDULER is not None
    seed, file = request.param
    with ExitStack() as stack:
        running = running_kube_scheduler(api, KUBE_SCHEDULER, **file)
        yield World(api, lambda: stack.enter_context(running), Random(seed), file)
    for name in generated.NAMESPACES:
        api.request("DELETE", f"/api/v1/namespaces/{name}/pods?gracePeriodSeconds=0")
        for service in api.request("GET", f"/api/v1/namespaces/{name}/services")[1]["items"]:
            if service["metadata"]["name"] != "kubernetes":
                path = f"/api/v1/namespaces/{name}/services/{service['metadata']['name']}"
                api.request("DELETE", path)
    api.request("DELETE", "/apis/policy/v1/namespaces/default/poddisruptionbudgets")
    api.request("DELETE", "/api/v1/nodes")


@pytest.mark.parametrize(
    "world",
    [(1, {}), pytest.param((2, {}), marks=pytest.mark.long), (5, custom_config())],
    indirect=True,
)
def test_feasible_nodes_and_scores_match_kube_scheduler(world: World) -> None:
    world.add_nodes(10)
    world.add_services()
    for number in range(PODS):
        pod = world.add_pod(generated.pod(world.rng, f"pod-{number}"))
        info = PodInfo.of(pod)
        upstream = world.kube_scheduler.decision(f"{pod.metadata.namespace}/{pod.metadata.name}")
        actual = schedule(info, world.cluster.snapshot(), world.profile, world.rng)
        if isinstance(actual, Unschedulable):
            assert upstream.message == world.message(PodInfo.of(pod), actual), pod.spec
            world.remove(pod)
            continue
        assert len(actual.totals) == upstream.feasible, (actual.totals, upstream.message, pod.spec)
        assert upstream.node in actual.totals, pod.spec
        if upstream.feasible > 1:
            scores = world.scores(info, actual.totals)
            assert without_zeros(scores) == without_zeros(upstream.scores), pod.spec
        world.sync_pod(pod)


@pytest.mark.parametrize("world", [(6, {})], indirect=True)
def test_columnar_scoring_of_many_nodes_matches_kube_scheduler(world: World) -> None:
    world.add_nodes(COLUMNS_MIN)
    nominations = Nominations(world.cluster)
    for number in range(PODS):
        pod = world.add_pod(generated.pod(world.rng, f"pod-{number}"))
        upstream = world.kube_scheduler.decision(f"{pod.metadata.namespace}/{pod.metadata.name}")
        actual = decide(PodInfo.of(pod), world.profile, world.cluster, nominations, world.rng)
        if isinstance(actual, Unschedulable):
            assert upstream.message == world.message(PodInfo.of(pod), actual), pod.spec
            world.remove(pod)
            continue
        assert upstream.node in actual.totals, pod.spec
        if upstream.feasible > 1:
            totals = {node: sum(scores.values()) for node, scores in upstream.scores.items()}
            assert dict(actual.totals) == totals, pod.spec
        world.sync_pod(pod)


@pytest.mark.parametrize(
    "world", [(3, {}), pytest.param((4, {}), marks=pytest.mark.long)], indirect=True
)
def test_preemption_victims_match_kube_scheduler(world: World) -> None:
    world.add_nodes(5)
    nominations = Nominations(world.cluster)
    evaluator = PreemptionEvaluator(world.cluster, nominations, world.rng)
    for app in generated.APPS[:2]:
        manifest = {
            "metadata": {"name": app, "namespace": "default"},
            "spec": {"maxUnavailable": 1, "selector": {"matchLabels": {"app": app}}},
        }
        path = "/apis/policy/v1/namespaces/default/poddisruptionbudgets"
        created = world.request("POST", path, manifest)
        status = {"disruptionsAllowed": 1, "observedGeneration": 1, "expectedPods": 9}
        created["status"] = status | {"currentHealthy": 9, "desiredHealthy": 8}
        created = world.request("PUT", f"{path}/{app}/status", created)
        evaluator.pdbs[f"default/{app}"] = msgspec.convert(created, PodDisruptionBudget)
    preemptions = 0
    # distinct priorities: Kubernetes leaves the order of ties unspecified
    for number in world.rng.sample(range(PODS), PODS):
        manifest = generated.simple_pod(world.rng, f"pod-{number}", f"class-{number}")
        # Victims then stay, terminating, so kube-scheduler has no reason to try again.
        manifest["spec"]["terminationGracePeriodSeconds"] = 30
        pod = world.add_pod(manifest)
        info = PodInfo.of(pod)
        upstream = world.kube_scheduler.decision(f"default/{pod.metadata.name}")
        outcome = schedule(info, world.cluster.snapshot(), world.profile, world.rng)
        if isinstance(outcome, Assigned):
            assert upstream.node in outcome.totals
            world.sync_pod(pod)
            continue
        assert upstream.message.startswith(outcome.message)
        actual = evaluator.candidates(info, outcome, world.profile)
        pods = msgspec.convert(world.request("GET", "/api/v1/pods")["items"], list[Pod])
        victims = [each for each in pods if each.metadata.deletion_timestamp]
        world.remove(pod)
        if isinstance(actual, Declined):
            assert upstream.message.endswith(actual.message)
            assert victims == []
            continue
        preemptions += 1
        (node,) = {each.spec.node_name for each in victims}
        candidate = next(each for each in actual if each.node == node)
        assert {each.uid for each in candidate.victims} == {each.metadata.uid for each in victims}
        assert candidate.cost == min(each.cost for each in actual)
        for victim in victims:
            world.remove(victim)
            world.cluster.remove_pod(victim.metadata.uid)
        manifest["spec"]["nodeName"] = node
        world.sync_pod(world.add_pod(manifest))
        # kube-scheduler handles bound and pending pods concurrently, so the next one must wait.
        path = f"/api/v1/namespaces/default/pods/{pod.metadata.name}"
        headers = {"Content-Type": "application/merge-patch+json"}
        patch = {"metadata": {"annotations": {"bound": "true"}}}
        assert world.api.request("PATCH", path, patch, headers=headers)[0] == 200
        world.kube_scheduler.wait_for_update(f"default/{pod.metadata.name}")
    assert preemptions > 3
