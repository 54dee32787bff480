"""The console's views, through its WebSocket, on a real cluster."""

import base64
import json
import os
import signal
import subprocess
import time

import pytest
import yaml

from pybernetes.console.core.log_lines import LINE_BYTES_MAX, TRUNCATION_MARK
from pybernetes.machinery import errors
from tests.support import custom_resources
from tests.support.console_client import Page, running_console, token_kubeconfig
from tests.support.local_cluster import LocalCluster
from tests.support.python_image import IMAGE

pytestmark = pytest.mark.needs("kubectl")


def apply(cluster: LocalCluster, *objects: dict, verb: str = "apply") -> None:
    object_list = {"apiVersion": "v1", "kind": "List", "items": objects}
    cluster.kubectl(verb, "-f", "-", stdin=json.dumps(object_list))


def core(kind: str, name: str, namespace: str = "default", **more: object) -> dict:
    metadata = {"name": name, "namespace": namespace, **more.pop("metadata", {})}
    return {"apiVersion": "v1", "kind": kind, "metadata": metadata, **more}


def python_pod(name: str, program: str, restart: str = "Always", **container: object) -> dict:
    command = ["python3", "-uc", f"import os, sys, time\n{program}"]
    containers = [{"name": "main", "image": IMAGE, "command": command, **container}]
    spec = {"containers": containers, "restartPolicy": restart, "terminationGracePeriodSeconds": 1}
    return core("Pod", name, spec=spec)


def ref(resource: str, name: str, namespace: str = "default") -> dict[str, str]:
    return {"resource": resource, "namespace": namespace, "name": name}


def names(table: dict) -> list[str]:
    return [row["name"] for row in table["rows"]]


def send_sigusr1(cluster: LocalCluster, pod: str, pid: str) -> None:
    """Send SIGUSR1 inside a pod. The container then exits, which may also end `kubectl exec`."""
    command = ["kubectl", "exec", pod, "--", "sh", "-c", f"kill -USR1 {pid}"]
    subprocess.run(command, env=cluster.environment, check=False)


def visible_lines(values: list[dict]) -> list[str]:
    """Return the lines that a page would show."""
    start = max(index for index, value in enumerate(values) if value["reset"])
    return [line for value in values[start:] for line in value["lines"]]


async def test_every_kind_can_be_listed(page: Page) -> None:
    kinds = {each["resource"]: each for each in (await page.call("kinds"))["kinds"]}
    assert kinds["deployments.apps"] == {
        **{"resource": "deployments.apps", "kind": "Deployment", "group": "apps"},
        **{"namespaced": True, "shortNames": ["deploy"]},
    }
    tables = {name: await page.view("list", resource=name) for name in kinds}
    assert tables["pods"]["columns"] == ["Ready", "Status", "Restarts", "Node", "CPU", "Memory"]
    assert tables["events"]["columns"] == ["Type", "Reason", "Object", "Message"]
    assert names(tables["nodes"]) == names(tables["nodes.metrics.k8s.io"]) == ["node-1"]
    with pytest.raises(errors.NotFound, match='resource type "nothings"'):
        await page.view("list", resource="nothings")


async def test_a_chunked_list_is_searched_sorted_paged_and_watched(cluster, page):
    namespaces = await page.open("namespaces")
    cluster.kubectl("create", "namespace", "many")
    assert (await namespaces.next_value(lambda value: "many" in value["names"]))["all"]
    maps = [
        core("ConfigMap", f"m-{n}", "many", data=dict.fromkeys(map(str, range(n % 12)), ""))
        for n in range(520)
    ]
    maps[7]["metadata"]["labels"] = {"tier": "Gold"}
    apply(cluster, *maps, verb="create")

    async def listed(**params: object) -> dict:
        params = {"resource": "configmaps", "namespace": "many", "search": "m-", **params}
        return await page.view(
            "list", lambda value: value["total"] == 521 and value["complete"], **params
        )

    first = await listed()
    assert (first["matched"], names(first)) == (520, [f"m-{n}" for n in range(100)])
    assert names(await listed(offset=500)) == [f"m-{n}" for n in range(500, 520)]
    assert names(await listed(search="TIER=gold many")) == ["m-7"]
    assert (await listed(sort="Data", descending=True))["rows"][0]["cells"] == ["11"]
    with pytest.raises(errors.BadRequest, match='cannot sort by "Colour"'):
        await listed(sort="Colour")

    view = await page.open("list", resource="configmaps", namespace="many", search="m-519")
    await view.next_value(lambda value: names(value) == ["m-519"])
    cluster.kubectl("annotate", "-n", "many", "configmap/m-519", "not=shown")
    cluster.kubectl("delete", "-n", "many", "configmap/m-519")
    await view.next_value(lambda value: value["total"] == 520)
    assert [each["matched"] for each in view.values] == [1, 0]


async def test_custom_resources_have_their_columns_and_any_status(cluster, page) -> None:
    column = {"name": "Size", "type": "string", "jsonPath": ".spec.size"}
    version = custom_resources.version(additionalPrinterColumns=[column])
    apply(cluster, custom_resources.definition("disks", version))
    cluster.kubectl("wait", "crd", "--all", "--for=condition=Established")
    sizes = {"a": "2Gi", "b": "500Mi", "c": "10Gi"}
    status = {"conditions": ["odd", {"type": "Ready", "status": True}]}
    apply(
        cluster,
        *(
            custom_resources.resource("Disk", n, size=s) | {"status": status}
            for n, s in sizes.items()
        ),
    )
    resource = f"disks.{custom_resources.GROUP}"
    view = await page.open("list", resource=resource, sort="Size")
    assert names(await view.next_value()) == ["b", "a", "c"]
    details = await page.view("object", **ref(resource, "a"))
    assert details["facts"] == [["Size", "2Gi"]]
    assert [(value["type"], value["status"]) for value in details["conditions"]] == [
        ("Ready", "true")
    ]
    cluster.kubectl("delete", "crd", resource)
    with pytest.raises(errors.NotFound):
        await view.rest()


async def test_a_view_opened_before_its_pod_exists_gets_details_events_and_usage(
    cluster, page
) -> None:
    view = await page.open("object", **ref("pods", "busy"))
    assert not (await view.next_value())["exists"]
    limits = {"limits": {"cpu": "500m", "memory": "256Mi"}}
    apply(cluster, python_pod("busy", "time.sleep(900)", resources=limits))
    details = await view.next_value(lambda value: ["Status", "Running"] in value["facts"])
    assert dict(details["facts"])["Node"] == "node-1"
    await page.view("list", lambda value: "busy" in names(value), resource="pods", search="node-1")
    assert details["actions"] == ["edit", "delete"]
    [container] = details["containers"]
    assert (container["name"], container["limits"]) == ("main", ["cpu 500m", "memory 256Mi"])
    assert (details["hasUsage"], details["replicas"]) == (True, None)
    assert "managedFields" not in yaml.safe_load(details["yaml"])["metadata"]
    events = await page.open("events", **ref("pods", "busy"))
    await events.next_value(
        lambda value: {"Scheduled", "Started"} <= {e["reason"] for e in value["events"]}
    )

    usage = await page.view("usage", lambda value: value["samples"], **ref("pods", "busy"))
    assert (usage["cpuLimit"], usage["memoryLimit"], usage["message"]) == (0.5, 256 << 20, "")
    assert 1 << 20 < usage["samples"][0][2] < 256 << 20
    node = await page.view("usage", lambda value: value["samples"], **ref("nodes", "node-1", ""))
    assert 0 < node["samples"][0][2] < node["memoryLimit"]
    await page.view(
        "list",
        lambda value: any(row["cells"][-1].endswith("Mi") for row in value["rows"]),
        **{"resource": "pods", "namespace": "default", "search": "busy"},
    )
    await page.call("delete", **ref("pods", "busy"))
    await view.next_value(lambda value: not value["exists"])


async def test_events_are_of_one_uid_and_listed_newest_first_with_links(cluster, page) -> None:
    def event(name: str, uid: str, year: int) -> dict:
        about = {"apiVersion": "apps/v1", "kind": "Deployment", "namespace": "default"}
        about |= {"name": "reborn", "uid": uid}
        time = f"{year}-01-01T00:00:00Z"
        return core("Event", name, involvedObject=about, reason=uid, lastTimestamp=time)

    apply(cluster, event("reborn-a", "first", 2020), event("reborn-b", "second", 2021))
    table = await page.view(
        "list", lambda value: value["matched"] == 2, resource="events", search="reborn"
    )
    deployment = ref("deployments.apps", "reborn")
    assert (names(table), table["rows"][0]["subject"]) == (["reborn-b", "reborn-a"], deployment)
    value = await page.view("events", lambda value: value["events"], **deployment, uid="second")
    assert [each["reason"] for each in value["events"]] == ["second"]


async def test_a_secret_is_revealed_only_on_request(cluster, page) -> None:
    encoded = base64.b64encode(b"correct horse").decode()
    metadata = {"annotations": {"note": "it is correct horse", "owner": "me"}}
    apply(cluster, core("Secret", "key", data={"a": encoded, "b": "/w=="}, metadata=metadata))
    details = await page.view("object", **ref("secrets", "key"))
    text = json.dumps([details, await page.view("list", resource="secrets")])
    assert [each for each in ("horse", encoded, "/w==") if each in text] == []
    assert details["annotations"]["owner"] == "me"
    assert (await page.view("list", resource="secrets", search="horse"))["matched"] == 0
    assert (await page.call("secret", **ref("secrets", "key")))["values"] == [
        {"key": "a", "value": "correct horse", "binary": False},
        {"key": "b", "value": "/w==", "binary": True},
    ]


async def test_logs_are_bounded_text_and_follow_restarts(cluster, page) -> None:
    program = """
import signal
signal.signal(signal.SIGUSR1, lambda *_: sys.exit(3))
os.write(1, b"%d\\ncaf\\xe9\\r\\n%b\\nrun %d\\n" % (os.getpid(), b"x" * 40000, time.time_ns()))
time.sleep(900)
"""
    view = await page.open("logs", namespace="default", name="talker")
    assert await view.next_value() == {
        "lines": [],
        "reset": True,
        "message": "The pod does not exist.",
    }
    apply(cluster, python_pod("talker", program))
    await view.next_value(lambda value: "run " in str(value["lines"]))
    pid, invalid, long, first = visible_lines(view.values)
    assert (invalid, long) == ("caf\ufffd", "x" * LINE_BYTES_MAX + TRUNCATION_MARK)
    previous = await page.open("logs", namespace="default", name="talker", previous=True)
    assert "previous terminated container" in (await previous.next_value())["message"]
    send_sigusr1(cluster, "talker", pid)
    await view.next_value(
        lambda value: "run " in str(value["lines"]) and first not in value["lines"]
    )
    assert len(visible_lines(view.values)) == 4
    await previous.next_value(lambda value: first in value["lines"])
    with pytest.raises(errors.BadRequest, match='no container "other"'):
        await page.view("logs", namespace="default", name="talker", container="other")


async def test_a_log_flood_skips_to_the_latest_lines(cluster, page) -> None:
    program = """
import signal
signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGUSR1])
print(os.getpid())
signal.sigwait([signal.SIGUSR1])
print("\\n".join(map(str, range(50000))), end="")
sys.exit(2)
"""
    apply(cluster, python_pod("flood", program, "Never"))
    view = await page.open("logs", namespace="default", name="flood")
    send_sigusr1(
        cluster, "flood", (await view.next_value(lambda value: value["lines"]))["lines"][0]
    )
    await view.next_value(
        lambda value: value["message"] == "The container exited with code 2 (Error)."
    )
    assert visible_lines(view.values)[-2:] == ["49998", "49999"]
    assert max(len(each["lines"]) for each in view.values) <= 2000


async def test_a_limited_user_sees_and_does_only_what_rbac_allows(cluster, tmp_path) -> None:
    cluster.kubectl("create", "namespace", "team")
    apply(cluster, core("ConfigMap", "mine", "team"), core("Secret", "key", "team"))
    rules = {"pods": "get,list,watch,delete", "configmaps": "get", "serviceaccounts": "list"}
    rules["namespaces"] = "get,patch"  # a Role applies to its own Namespace object
    kubeconfig = token_kubeconfig(cluster, tmp_path, "team", rules)
    with running_console("--kubeconfig", kubeconfig) as console:
        async with console.page() as page:
            assert page.welcome["user"] == "system:serviceaccount:team:limited"
            assert await page.view("namespaces") == {"names": ["team"], "all": False}
            assert (await page.view("list", resource="pods", namespace="team"))["complete"]
            accounts = await page.view("list", resource="serviceaccounts", namespace="team")
            assert "limited" in names(accounts)
            assert (await page.view("object", **ref("namespaces", "team", "")))["actions"] == [
                "edit"
            ]
            view = await page.open("object", **ref("configmaps", "mine", "team"))
            assert (await view.next_value())["actions"] == []
            cluster.kubectl("label", "-n", "team", "configmap/mine", "seen=yes")
            await view.next_value(lambda value: value["labels"] == {"seen": "yes"})
            for channel, params in [
                ("list", {"resource": "pods"}),
                ("events", ref("configmaps", "mine", "team")),
                ("delete", ref("configmaps", "mine", "team")),
                *(
                    (value, ref("secrets", "key", "team"))
                    for value in ("object", "secret", "source")
                ),
                ("drain", ref("nodes", "node-1", "")),
            ]:
                with pytest.raises(errors.Forbidden, match="team:limited"):
                    await page.call(channel, **params)


async def test_views_survive_an_api_server_restart(cluster, page) -> None:
    apply(
        cluster,
        core("ConfigMap", "before"),
        python_pod("clock", "while not time.sleep(0.2): print(time.time())"),
    )
    table = await page.open("list", resource="configmaps", namespace="default")
    details = await page.open("object", **ref("configmaps", "before"))
    logs = await page.open("logs", namespace="default", name="clock")
    await table.next_value(lambda value: "before" in names(value))
    await logs.next_value(lambda value: value["lines"])

    pid = cluster.kill("apiserver", signal.SIGSTOP)
    try:
        assert "did not respond in time" in await page.until_connected(False)
        opened_during_outage = await page.open("list", resource="nodes", search="node")
    finally:
        os.kill(pid, signal.SIGKILL)
    await page.until_connected(True)
    apply(cluster, core("ConfigMap", "after"))
    cluster.kubectl("delete", "configmap/before")
    await table.next_value(lambda value: "after" in names(value) and "before" not in names(value))
    await details.next_value(lambda value: not value["exists"])
    assert names(await opened_during_outage.next_value()) == ["node-1"]
    now_s = time.time()
    await logs.next_value(lambda value: value["lines"] and float(value["lines"][-1]) > now_s)
    assert sorted(set(visible_lines(logs.values)), key=float) == visible_lines(logs.values)
