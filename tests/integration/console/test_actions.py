"""The console's actions, through its WebSocket; kubectl checks their effects."""

import json

import pytest
import yaml

from pybernetes.machinery import errors
from tests.support import custom_resources, shell_image
from tests.support.local_cluster import LocalCluster

pytestmark = pytest.mark.needs("kubectl")
NODE = {"resource": "nodes", "namespace": "", "name": "node-1"}


@pytest.fixture(scope="module", autouse=True)
def images(cluster: LocalCluster) -> None:
    cluster.load(shell_image.archive("app:1", "app:2"))


def apply(cluster: LocalCluster, obj: dict) -> None:
    cluster.kubectl("apply", "-f", "-", stdin=json.dumps(obj))


def workload(cluster: LocalCluster, kind: str, name: str, **pod: object) -> dict[str, str]:
    """Create a workload, and return its Ref."""
    container = {"name": "main", "image": "app:1", "command": ["sleep", "900"]}
    spec = {"containers": [container], "terminationGracePeriodSeconds": 1, **pod}
    template = {"metadata": {"labels": {"app": name}}, "spec": spec}
    spec = {"selector": {"matchLabels": {"app": name}}, "template": template}
    apply(
        cluster, {"apiVersion": "apps/v1", "kind": kind, "metadata": {"name": name}, "spec": spec}
    )
    return {"resource": f"{kind.lower()}s.apps", "namespace": "default", "name": name}


def rolled_out(cluster: LocalCluster, ref: dict[str, str]) -> dict:
    cluster.kubectl("rollout", "status", ref["resource"], ref["name"])
    return cluster.kubectl_json("get", ref["resource"], ref["name"])


async def test_a_deployment_is_scaled_reports_usage_and_is_deleted(cluster, page) -> None:
    ref = workload(cluster, "Deployment", "scaled")
    view = await page.open("object", **ref)
    assert (await view.next_value())["actions"] == [
        "scale",
        "restart",
        "rollback",
        "edit",
        "delete",
    ]
    await page.call("scale", **ref, replicas=2)
    await view.next_value(
        lambda value: value["replicas"] == 2 and ["Ready", "2/2"] in value["facts"]
    )
    assert (await page.view("usage", lambda value: value["samples"], **ref))["samples"][0][2] > 0
    await page.call("delete", **ref)
    await page.view(
        "list", lambda value: not value["matched"], resource="pods", search="app=scaled"
    )
    with pytest.raises(errors.NotFound):
        await page.call("scale", **ref, replicas=1)


async def test_a_custom_resource_is_scaled_and_edited(cluster, page) -> None:
    scale = {"specReplicasPath": ".spec.size", "statusReplicasPath": ".status.size"}
    version = custom_resources.version(subresources={"scale": scale})
    apply(cluster, custom_resources.definition("pools", version))
    cluster.kubectl("wait", "crd", "--all", "--for=condition=Established")
    apply(cluster, custom_resources.resource("Pool", "p", flag=1))
    ref = {"resource": f"pools.{custom_resources.GROUP}", "namespace": "default", "name": "p"}
    view = await page.open("object", **ref)
    assert "scale" in (await view.next_value())["actions"]
    original = (await page.call("source", **ref))["yaml"]
    await page.call("scale", **ref, replicas=4)
    await view.next_value(lambda value: value["replicas"] == 4)
    edited = original.replace("flag: 1", "flag: true") + "status: {phase: Full}\n"
    await page.call("save", **ref, original=original, yaml=edited, dryRun=False)
    pool = cluster.kubectl_json("get", "pool", "p")
    assert json.dumps(pool["spec"], sort_keys=True) == '{"flag": true, "size": 4}'
    assert pool["status"] == {"phase": "Full"}  # the CRD has no status subresource
    assert "phase: Full" in (await page.call("source", **ref))["yaml"]


@pytest.mark.parametrize("kind", ["Deployment", "StatefulSet", "DaemonSet"])
async def test_a_workload_is_rolled_back_and_restarted(cluster, page, kind: str) -> None:
    ref = workload(cluster, kind, kind.lower())
    first = rolled_out(cluster, ref)["spec"]["template"]
    cluster.kubectl("set", "image", ref["resource"], ref["name"], "main=app:2")
    rolled_out(cluster, ref)

    async def history() -> list[tuple]:
        revisions = (await page.call("revisions", **ref))["revisions"]
        return [(each["revision"], each["images"], each["current"]) for each in revisions]

    assert await history() == [(2, ["app:2"], True), (1, ["app:1"], False)]
    with pytest.raises(errors.NotFound, match="revision 7"):
        await page.call("rollback", **ref, revision=7)
    await page.call("rollback", **ref, revision=1)
    assert rolled_out(cluster, ref)["spec"]["template"] == first
    assert await history() == [(3, ["app:1"], True), (2, ["app:2"], False)]
    await page.call("restart", **ref)
    annotations = rolled_out(cluster, ref)["spec"]["template"]["metadata"]["annotations"]
    assert list(annotations) == ["kubectl.kubernetes.io/restartedAt"]
    assert (await history())[0] == (4, ["app:1"], True)
    await page.call("delete", **ref)


async def test_inapplicable_actions_are_rejected(cluster, page) -> None:
    ref = workload(cluster, "Deployment", "paused", nodeSelector={"no": "node"})
    cluster.kubectl("rollout", "pause", "deployment/paused")
    for call, params, message in [
        ("restart", ref, "paused Deployment"),
        ("rollback", ref | {"revision": 1}, "paused Deployment"),
        ("cordon", ref | {"unschedulable": True}, "cannot be cordoned"),
        ("secret", ref, "not Secrets"),
        ("scale", NODE | {"replicas": 1}, "nodes cannot be scaled"),
        ("restart", NODE, "nodes have no rollouts"),
    ]:
        with pytest.raises(errors.BadRequest, match=message):
            await page.call(call, **params)


async def test_an_edit_keeps_concurrent_changes_or_reports_the_conflict(cluster, page) -> None:
    ref = workload(cluster, "Deployment", "edited", nodeSelector={"no": "node"})
    original = (await page.call("source", **ref))["yaml"]
    assert "status" not in yaml.safe_load(original)
    edited = original.replace("image: app:1\n", "image: app:2\n")

    async def save(text: str, dry_run: bool = False) -> dict:
        return await page.call("save", **ref, original=original, yaml=text, dryRun=dry_run)

    def container() -> dict:
        spec = cluster.kubectl_json("get", "deployment/edited")["spec"]
        return spec["template"]["spec"]["containers"][0]

    cluster.kubectl("set", "env", "deployment/edited", "THEIRS=1")
    assert await save(original) == {"diff": [], "warnings": []}
    changed = [line for line in (await save(edited, True))["diff"] if line[0] in "+-"]
    assert changed == ["-        image: app:1", "+        image: app:2"]
    assert container()["image"] == "app:1"
    await save(edited)
    assert (container()["image"], container()["env"]) == (
        "app:2",
        [{"name": "THEIRS", "value": "1"}],
    )
    with pytest.raises(errors.Conflict, match=r"^spec.template.spec.containers\[main\].image was"):
        await save(original.replace("image: app:1\n", "image: app:3\n"))

    ignored = await save(original + "status: {replicas: 99}\n")
    assert ignored == {
        "diff": [],
        "warnings": ["status is set by the server; your value is ignored"],
    }
    duplicate = "env: [{name: A}, {name: A}]\n        image: app:1\n"
    cluster.kubectl("set", "env", "deployment/edited", "THEIRS-")
    warnings = (await save(original.replace("image: app:1\n", duplicate), True))["warnings"]
    assert "hides previous definition" in warnings[0]
    for text, message in [
        (original.replace("  replicas: 1", "  replicaz: 1"), 'unknown field "spec.replicaz"'),
        (original.replace("  replicas: 1", "  replicas: -1"), "spec.replicas: Invalid value"),
        (original.replace("  name: edited", "  name: other"), "metadata.name cannot be changed"),
        (original.replace("\nkind: ", "\n\tkind: "), "line 2"),
    ]:
        with pytest.raises((errors.BadRequest, errors.Invalid), match=message):
            await save(text)
    await page.call("delete", **ref)
    workload(cluster, "Deployment", "edited", nodeSelector={"no": "node"})
    with pytest.raises(errors.Conflict, match="deleted and created again"):
        await save(edited)


async def test_the_largest_config_map_is_edited_line_by_line(cluster, page) -> None:
    text = "".join(f"{n:>127}\n" for n in range(8191)) + "end\n"
    obj = {
        "apiVersion": "v1",
        "kind": "ConfigMap",
        "metadata": {"name": "big"},
        "data": {"f": text},
    }
    cluster.kubectl("create", "-f", "-", stdin=json.dumps(obj))
    ref = {"resource": "configmaps", "namespace": "default", "name": "big"}
    original = (await page.call("source", **ref))["yaml"]
    edited = original.replace(" end\n", " END\n")
    result = await page.call("save", **ref, original=original, yaml=edited, dryRun=False)
    assert [line for line in result["diff"] if line[0] in "+-"] == ["-    end", "+    END"]
    assert cluster.kubectl_json("get", "configmap/big")["data"]["f"] == text.replace("end", "END")


async def test_a_drain_respects_pdbs_and_lists_pods_that_need_force(cluster, page) -> None:
    await page.view("list", lambda value: not value["matched"], resource="pods", search="1/1")
    volumes = [{"name": "cache", "emptyDir": {}}]
    rolled_out(cluster, workload(cluster, "DaemonSet", "agent"))
    rolled_out(cluster, workload(cluster, "StatefulSet", "db", volumes=volumes))
    overrides = json.dumps({"spec": {"terminationGracePeriodSeconds": 1}})
    flags = ("--image=shell:1", f"--overrides={overrides}")
    cluster.kubectl("run", "bare", *flags, "--", "sleep", "900")
    cluster.kubectl("create", "pdb", "keep-db", "--selector=app=db", "--min-available=1")
    cluster.kubectl("wait", "pod/bare", "--for=condition=Ready")
    node = await page.open("object", **NODE)
    assert (await node.next_value())["actions"] == ["cordon", "drain", "edit", "delete"]

    needs_force = r"force: default/bare \(no controller\), default/db-0 \(emptyDir\)$"
    with pytest.raises(errors.Conflict, match=needs_force):
        await page.call("drain", **NODE, force=False)
    assert "unschedulable" not in cluster.kubectl_json("get", "node/node-1")["spec"]

    drain = await page.open("drain", **NODE, force=True)
    (blocked,) = (
        await drain.next_value(lambda value: value["remaining"] == 1 and value["blocked"])
    )["blocked"]
    assert blocked.startswith("default/db-0: Cannot evict pod")
    assert "keep-db" in blocked
    await node.next_value(lambda value: "uncordon" in value["actions"])
    cluster.kubectl("delete", "pdb/keep-db")
    last = (await drain.rest())[-1]
    assert (last["remaining"], last["blocked"]) == (0, [])
    remaining = cluster.kubectl_json("get", "pods", "--field-selector=spec.nodeName=node-1")[
        "items"
    ]
    assert [pod["metadata"]["labels"]["app"] for pod in remaining] == ["agent"]
    await page.call("cordon", **NODE, unschedulable=False)
    await node.next_value(lambda value: "cordon" in value["actions"])
