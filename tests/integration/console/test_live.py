"""The console's health, map and relations views, through its WebSocket, on simulated nodes."""

import asyncio
from collections.abc import Iterator
from typing import Any

import pytest

from pybernetes.api.apps_v1 import Deployment
from pybernetes.client.connection import open_connection
from pybernetes.console.cluster import Cluster as ConsoleCluster
from pybernetes.console.live import Live, Sources
from pybernetes.contracts.forgiven import FORGIVEN
from pybernetes.machinery.errors import Forbidden, NotFound
from pybernetes.machinery.resource import Json
from pybernetes.pytest import AsyncPyb, Cluster, Clusters
from tests.support.console_client import Console, running_console

NODES = 3
SIMULATED = "simulated.pybernetes.io"
RBAC = "rbac.authorization.k8s.io"


@pytest.fixture(scope="module")
def cluster(pyb_factory: Clusters) -> Iterator[Cluster]:
    with pyb_factory.in_processes(nodes=0, simulated_nodes=NODES, strict=False) as up:
        yield up


@pytest.fixture(scope="module")
def console(cluster: Cluster) -> Iterator[Console]:
    with running_console("--kubeconfig", cluster.kubeconfig) as server:
        yield server


@pytest.fixture
def pyb(cluster: Cluster) -> Iterator[AsyncPyb]:
    with cluster.namespace() as namespaced:
        yield namespaced.aio


def manifest(api_version: str, kind: str, name: str = "web", **fields: Any) -> Json:
    return {"apiVersion": api_version, "kind": kind, "metadata": {"name": name}} | fields


def web(image: str = "web:1", **simulated: str) -> Json:
    annotations = {f"{SIMULATED}/{key}": value for key, value in simulated.items()}
    container = {"name": "web", "image": image, "resources": {"requests": {"cpu": "2"}}}
    template = {
        "metadata": {"labels": {"app": "web"}, "annotations": annotations},
        "spec": {"containers": [container]},
    }
    spec = {"replicas": 2, "selector": {"matchLabels": {"app": "web"}}, "template": template}
    return manifest("apps/v1", "Deployment", spec=spec)


def service() -> Json:
    return manifest("v1", "Service", spec={"selector": {"app": "web"}, "ports": [{"port": 80}]})


def crd(group: str, kind: str) -> Json:
    plural = f"{kind.lower()}s"
    schema = {"openAPIV3Schema": {"type": "object", "x-kubernetes-preserve-unknown-fields": True}}
    spec = {
        "group": group,
        "scope": "Namespaced",
        "names": {"kind": kind, "plural": plural},
        "versions": [{"name": "v1", "served": True, "storage": True, "schema": schema}],
    }
    definition = manifest(
        "apiextensions.k8s.io/v1", "CustomResourceDefinition", f"{plural}.{group}"
    )
    definition["metadata"]["annotations"] = {"api-approved.kubernetes.io": "unapproved, for a test"}
    return definition | {"spec": spec}


def role(*rules: tuple[str, str]) -> Json:
    policy_rules = [
        {"apiGroups": ["*"], "resources": resources.split(), "verbs": verbs.split()}
        for resources, verbs in rules
    ]
    return manifest(f"{RBAC}/v1", "Role", rules=policy_rules)


def pods(value: Json) -> list[tuple[str, bool]]:
    return sorted(
        (pod["state"], pod["outdated"]) for each in value["workloads"] for pod in each["pods"]
    )


def states(cards: list[Json]) -> list[tuple[str, str]]:
    return [(each["kind"], each["state"]) for each in cards]


def is_rolled_out(value: Json) -> bool:
    is_ok = states(value["workloads"]) == [("Deployment", "ok")]
    return is_ok and pods(value) == [("ok", False)] * 2


@pytest.mark.quick
async def test_the_map_follows_a_rollout(console: Console, pyb: AsyncPyb) -> None:
    async with console.page() as page:
        view = await page.open("map", namespace=pyb.namespace, search="")
        assert (await view.next_value())["workloads"] == []
        await pyb.apply(web(), service())
        value = await view.next_value(lambda data: is_rolled_out(data) and data["services"])
        assert [(each["state"], each["to"]) for each in value["services"]] == [("ok", [0])]

        await pyb.apply(web("web:2", ready="1h"))
        await view.next_value(
            lambda data: (
                pods(data) == [("busy", False), ("ok", True), ("ok", True)]
                and states(data["workloads"]) == [("Deployment", "busy")]
            )
        )

        await pyb.apply(web("web:3"))
        await view.next_value(is_rolled_out)
        await pyb.delete("deployment", "web")
        await view.next_value(lambda data: not data["workloads"])


async def test_a_failed_node_shows_on_the_map_and_in_the_counts(
    console: Console, pyb: AsyncPyb
) -> None:
    await pyb.apply(web())
    async with console.page() as page:
        view = await page.open("map", namespace=pyb.namespace, search="web")
        node = (await view.next_value(is_rolled_out))["workloads"][0]["pods"][0]["node"]
        await pyb.kubectl("annotate", "node", node, f"{SIMULATED}/fails=NotReady")
        try:
            await view.next_value(
                lambda data: [node, "error"] in [row[:2] for row in data["nodes"]]
            )
            health = await page.view("health", bool, namespace="")
            assert health["counts"]["nodes"] == {"total": NODES, "healthy": NODES - 1}
            value = await view.next_value(lambda data: [node, "error", 0, 0, 0, 0] in data["nodes"])
            assert node not in [each["node"] for each in value["workloads"][0]["pods"]]
        finally:
            await pyb.kubectl("annotate", "node", node, f"{SIMULATED}/fails-")
        await view.next_value(lambda data: {row[1] for row in data["nodes"]} == {"ok"})


async def test_a_crash_loop_is_reported_with_its_log_until_it_is_fixed(
    console: Console, pyb: AsyncPyb
) -> None:
    await pyb.apply(web(lasts="1s", exits="1", logs="no database"))
    ref = {"resource": "deployments.apps", "namespace": pyb.namespace, "name": "web"}
    async with console.page() as page:
        view = await page.open("health", namespace=pyb.namespace)
        for each in (view, await page.open("relations", **ref)):
            value = await each.next_value(
                lambda data: data["findings"] and data["findings"][0]["log"]
            )
            assert value["findings"][0]["log"] == ["no database"]
            assert value["findings"][0]["chain"][0] == ref | {"kind": "Deployment"}
        await pyb.apply(web())
        healthy = {"total": 2, "healthy": 2}
        await view.next_value(
            lambda data: not data["findings"] and data["counts"]["pods"] == healthy
        )


async def test_a_forgiven_failure_is_shown_for_the_namespace_service_and_workload(
    console: Console, pyb: AsyncPyb
) -> None:
    await pyb.apply(web(), service())
    message = "12 connections to Service web would have failed on Kubernetes."
    subject = {"apiVersion": "v1", "kind": "Service", "namespace": pyb.namespace, "name": "web"}
    event = {"type": "Warning", "reason": FORGIVEN, "message": message, "involvedObject": subject}
    await pyb.apply(manifest("v1", "Event", **event))
    async with console.page() as page:
        views = [await page.open("health", namespace=pyb.namespace)]
        for resource in ("services", "deployments.apps"):
            ref = {"resource": resource, "namespace": pyb.namespace, "name": "web"}
            views.append(await page.open("relations", **ref))
        for view in views:
            await view.next_value(
                lambda data: [each["summary"] for each in data["findings"]] == [message]
            )


async def test_the_log_of_a_terminated_container_is_read_once(
    console: Console, pyb: AsyncPyb
) -> None:
    template = web(lasts="0s", exits="1", logs="first")["spec"]["template"]
    template["metadata"]["name"] = "web"
    template["spec"]["restartPolicy"] = "Never"
    await pyb.apply(manifest("v1", "Pod") | template)
    async with console.page() as page:
        view = await page.open("relations", resource="pods", namespace=pyb.namespace, name="web")
        await view.next_value(
            lambda data: [each["log"] for each in data["findings"]] == [["first"]]
        )
        await pyb.kubectl("annotate", "--overwrite", "pod", "web", f"{SIMULATED}/logs=second")
        assert (await pyb.logs("web")).strip() == "second"
        await pyb.apply(service())
        await view.next_value(lambda data: "Service" in dict(states(data["related"])))
        await pyb.delete("service", "web")
        value = await view.next_value(lambda data: "Service" not in dict(states(data["related"])))
        assert value["findings"][0]["log"] == ["first"]


async def test_the_health_page_names_a_node_fault_first(console: Console, pyb: AsyncPyb) -> None:
    async with console.page() as page:
        view = await page.open("health", namespace=pyb.namespace)
        await view.next_value(lambda data: data["findings"] == [])
        async with await pyb.nodes.pause("simulated-2"):
            fault = (await view.next_value(lambda data: data["findings"]))["findings"][0]
            assert fault["summary"] == "simulated-2 is paused."
            assert fault["next"].startswith("End the fault: pybernetes node heal --data-dir ")
        await view.next_value(lambda data: data["findings"] == [])


async def test_views_share_one_model_that_stops_when_the_last_closes(cluster: Cluster) -> None:
    async with open_connection(cluster.kubeconfig) as clients, asyncio.TaskGroup() as tasks:
        console_cluster = ConsoleCluster(clients, "admin", {}, tasks)
        live = Live(
            Sources(
                clients,
                {},
                console_cluster.connection,
                console_cluster.kinds,
                console_cluster.clock,
            ),
            tasks,
            linger_s=0,
        )
        async with live.watch("") as first, live.watch("kube-system") as second:
            await first.settled()
            assert second is first
            assert len(first.model.nodes.rows()) == NODES
    # The task group has exited, so the informers have stopped.
    assert not first.users


async def test_the_map_marks_an_ingress_while_its_secret_is_missing(
    console: Console, pyb: AsyncPyb
) -> None:
    backend = {"service": {"name": "web", "port": {"number": 80}}}
    spec = {"defaultBackend": backend, "tls": [{"secretName": "absent"}]}
    ingress = manifest("networking.k8s.io/v1", "Ingress", spec=spec)
    await pyb.apply(manifest("v1", "Service", spec={"ports": [{"port": 80}]}), ingress)
    async with console.page() as page:
        view = await page.open("map", namespace=pyb.namespace, search="")
        await view.next_value(lambda data: states(data["routes"]) == [("Ingress", "error")])
        await pyb.apply(ingress | {"spec": spec | {"tls": [{}]}})
        await view.next_value(lambda data: states(data["routes"]) == [("Ingress", "ok")])


async def test_custom_resources_appear_once_their_crds_exist(
    console: Console, pyb: AsyncPyb
) -> None:
    gateway = "gateway.networking.k8s.io"
    await pyb.apply(crd("example.com", "Shop"), crd(gateway, "HTTPRoute"), service())
    rules = [{"backendRefs": [{"name": "web", "port": 80}]}]
    route = manifest(
        f"{gateway}/v1", "HTTPRoute", spec={"hostnames": ["shop.test"], "rules": rules}
    )
    shop, _ = await pyb.apply(manifest("example.com/v1", "Shop"), route)
    owned = web()
    owner = {"apiVersion": "example.com/v1", "kind": "Shop", "uid": shop["metadata"]["uid"]}
    owned["metadata"]["ownerReferences"] = [owner | {"name": "web"}]
    await pyb.apply(owned)
    ref = {"namespace": pyb.namespace, "name": "web"}
    async with console.page() as page:
        view = await page.open("map", namespace=pyb.namespace, search="")
        value = await view.next_value(lambda data: data["routes"] and is_rolled_out(data))
        assert [(each["detail"], each["to"]) for each in value["routes"]] == [("shop.test", [0])]
        shop_relations = await page.view("relations", bool, resource="shops.example.com", **ref)
        assert states(shop_relations["related"]) == [("Deployment", "ok")]
        web_relations = await page.view("relations", bool, resource="deployments.apps", **ref)
        assert web_relations["related"][0]["resource"] == "shops.example.com"
        with pytest.raises(NotFound, match='resource type "stores"'):
            await page.view("relations", bool, resource="stores", **ref)

        await pyb.delete("crd", f"httproutes.{gateway}")
        await page.view("health", bool, namespace="")  # a new view checks the CRDs again
        await view.next_value(lambda data: not data["routes"] and not data["unreadable"])


async def test_a_limited_user_sees_one_namespace_while_rbac_allows_it(pyb: AsyncPyb) -> None:
    binding = {
        "roleRef": {"apiGroup": RBAC, "kind": "Role", "name": "web"},
        "subjects": [{"kind": "ServiceAccount", "name": "default"}],
    }
    read_rules = ("pods deployments replicasets", "list watch"), ("services", "list")
    await pyb.apply(
        web(), service(), role(*read_rules), manifest(f"{RBAC}/v1", "RoleBinding", **binding)
    )
    await pyb.wait(Deployment, "web", lambda found: found.status.ready_replicas == 2)
    with running_console("--kubeconfig", await pyb.kubeconfig_of("default")) as console:
        async with console.page() as page:
            view = await page.open("map", namespace="", search="")
            value = await view.next_value(is_rolled_out)
            assert (states(value["services"]), value["nodes"]) == ([("Service", "ok")], [])
            health = await page.view("health", bool, namespace="")
            assert sorted(health["counts"]) == ["pods", "services", "workloads"]
            assert "nodes" in health["unreadable"]
            assert "pods" not in health["unreadable"]
            other_namespace = await page.view("health", bool, namespace="kube-system")
            assert (other_namespace["counts"], "pods" in other_namespace["unreadable"]) == (
                {},
                True,
            )
            with pytest.raises(Forbidden):
                await page.view("relations", resource="secrets", namespace=pyb.namespace, name="a")

            await pyb.apply(role(("deployments replicasets", "list watch")))
            await pyb.settle()
            await page.view("health", bool, namespace="")  # a new view checks RBAC again
            value = await view.next_value(
                lambda data: {"pods", "services"} <= set(data["unreadable"])
            )
            assert (pods(value), value["services"], len(value["workloads"])) == ([], [], 1)

            await pyb.apply(role(*read_rules))
            await pyb.settle()
            await page.view("health", bool, namespace="")
            await view.next_value(is_rolled_out)


async def test_open_views_continue_after_an_api_server_restart(
    console: Console, pyb: AsyncPyb
) -> None:
    await pyb.apply(web())
    async with console.page() as page:
        view = await page.open("map", namespace=pyb.namespace, search="")
        await view.next_value(is_rolled_out)
        count_before = len(view.values)
        pyb.cluster.kill("apiserver")
        await pyb.list(Deployment)  # reads wait for the restart
        await pyb.apply(service())
        await view.next_value(lambda data: data["services"])
        assert all(
            is_rolled_out(each) and not each["unreadable"] for each in view.values[count_before:]
        )
