"""What the API of Kubernetes 1.37 has and the default release lacks, beyond the probes."""

import pytest

from pybernetes.machinery.releases import DEFAULT, NEWEST
from tests.support import release_probes
from tests.support.apiserver_process import ADMIN
from tests.support.release_probes import KINDS
from tests.support.typed_client import TypedClient, rpc_error, secure_channel

TABLE = "application/json;as=Table;v=v1;g=meta.k8s.io"
PODS = "/api/v1/namespaces/default/pods"
SLICES = KINDS["resource.k8s.io/v1/resourceslices"]


@pytest.fixture(scope="module")
def both(start):
    return start(), start("--emulated-version=latest")


@pytest.mark.core
def test_the_default_is_not_the_latest(both):
    assert [each.get("/version")["minor"] for each in both] == ["36", "37"]
    for path in ("storagemigration.k8s.io/v1", "metrics.k8s.io/v1/nodes"):
        assert [each.request("GET", f"/apis/{path}").status for each in both] == [404, 200]
    groups = [each.get("/apis/metrics.k8s.io")["preferredVersion"]["version"] for each in both]
    assert groups == ["v1beta1", "v1"]


def test_grpc_serves_a_new_resource_only_in_the_latest(both):
    def channel(session):
        return secure_channel(
            f"127.0.0.1:{session.server.grpc_port}", session.server.certificates[ADMIN]
        )

    for method in ("resource.v1.DeviceTaintRules/List", "metrics.v1.Nodes/List"):
        with channel(both[0]) as default, channel(both[1]) as latest:
            assert rpc_error(TypedClient(default), method, {})[0] == "NOT_FOUND"
            assert list(TypedClient(latest)(method, {}).items) == []


def test_new_alpha_fields_are_unknown_by_default_and_dropped_by_the_latest(both):
    alpha = {*DEFAULT.without("fields")} & {*NEWEST.without("drops")}
    probes = [probe for probe in release_probes.of_fields() if probe.name in alpha]
    assert len(probes) > 20
    for number, probe in enumerate(probes, 1):
        default, latest = (probe.outcome(each, number) for each in both)
        assert (default[2], latest[2]) == (None, None), probe.name
        assert not [text for text in latest[1] if "unknown field" in text], probe.name
        assert default[0] >= 400 or "unknown field" in " ".join(default[1]), probe.name


def test_a_removed_field_is_unknown_only_to_the_latest(both):
    obj = SLICES.make(100, "a")
    obj["spec"]["devices"][0]["nodeAllocatableResourceMappings"] = {"cpu": {}}
    path = f"{SLICES.all_namespaces}?fieldValidation=Strict&dryRun=All"
    assert [each.request("POST", path, obj).status for each in both] == [201, 400]


def test_the_default_release_stores_gated_fields_of_a_template(both):
    deployments = KINDS["apps/v1/deployments"]
    obj = deployments.make(100, "default")
    source = {"name": "a", "path": "a", "optional": True}
    spec = obj["spec"]["template"]["spec"]
    spec["volumes"] = [{"name": "a", "projected": {"sources": [{"clusterTrustBundle": source}]}}]
    stored = both[0].post(deployments.collection("default"), obj)["spec"]["template"]["spec"]
    assert stored["volumes"][0]["projected"]["sources"] == [{"clusterTrustBundle": source}]


def test_resource_slices_are_selected_by_pool(both):
    for each in both:
        for number in (101, 102):
            each.post(SLICES.all_namespaces, SLICES.make(number, "a"))
    path = f"{SLICES.all_namespaces}?fieldSelector=spec.pool.name%3Dnode-102"
    default, latest = (each.request("GET", path) for each in both)
    assert default.body["message"] == "field label not supported: spec.pool.name"
    assert [each["spec"]["nodeName"] for each in latest.body["items"]] == ["node-102"]


def test_a_later_rule_for_templates_hides_no_error_of_a_custom_resource(both):
    crds = KINDS["apiextensions.k8s.io/v1/customresourcedefinitions"]
    crd = crds.make(101, "a")
    text = {"type": "string"}
    image = {"type": "object", "required": ["reference"], "properties": {"reference": text}}
    spec = {"type": "object", "properties": {"image": image}}
    schema = {"type": "object", "properties": {"spec": spec}}
    crd["spec"]["versions"][0]["schema"]["openAPIV3Schema"] = schema
    both[0].post(crds.all_namespaces, crd)
    version = f"{crd['spec']['group']}/v1"
    names = crd["spec"]["names"]
    obj = {"apiVersion": version, "kind": names["kind"], "metadata": {"name": "a"}}
    path = f"/apis/{version}/namespaces/default/{names['plural']}"
    response = both[0].request("POST", path, obj | {"spec": {"image": {}}})
    assert "spec.image.reference: Required value" in response.body["message"]


def test_crd_columns(both):
    crds = KINDS["apiextensions.k8s.io/v1/customresourcedefinitions"]
    rows = []
    for each in both:
        crd = each.post(crds.all_namespaces, crds.make(100, "a"))
        table = each.get(f"{crds.all_namespaces}/{crd['metadata']['name']}", accept=TABLE)
        names = [column["name"] for column in table["columnDefinitions"]]
        rows.append(dict(zip(names, table["rows"][0]["cells"], strict=True)))
    assert [*rows[0]] == ["Name", "Created At"]
    assert rows[1] == {
        "Name": crd["metadata"]["name"],
        "Scope": crd["spec"]["scope"],
        "Versions": "v1(storage)",
        "Created At": crd["metadata"]["creationTimestamp"],
        "Group": crd["spec"]["group"],
        "Kind": crd["spec"]["names"]["kind"],
        "ShortNames": "",
        "Established": True,
    }


def test_only_the_effective_default_storage_class_is_marked(both):
    classes = KINDS["storage.k8s.io/v1/storageclasses"]
    marked = []
    annotations = {"storageclass.kubernetes.io/is-default-class": "true"}
    for each in both:
        for number in (102, 101):  # the newer one is also the first by name, which breaks a tie
            obj = classes.make(number, "a", test="default")
            obj["metadata"]["annotations"] = annotations
            each.post(classes.all_namespaces, obj)
        table = each.get(f"{classes.all_namespaces}?labelSelector=test", accept=TABLE)
        marked.append([row["cells"][0] for row in table["rows"]])
    assert marked == [["a-101 (default)", "a-102 (default)"], ["a-101 (default)", "a-102"]]


@pytest.mark.parametrize(
    ("number", "node", "labels"), [(201, "Node_A", {}), (202, "node-a", {"a b": "c"})]
)
def test_a_binding_is_validated(both, number, node, labels):
    statuses = []
    for each in both:
        name = each.post(PODS, KINDS["v1/pods"].make(number, "default"))["metadata"]["name"]
        binding = {"metadata": {"name": name, "labels": labels}, "target": {"name": node}}
        statuses.append(each.request("POST", f"{PODS}/{name}/binding", binding).status)
    assert statuses == [201, 422]


def test_an_apply_creates_no_terminating_object(both):
    metadata = {"name": "a", "finalizers": ["a.b/c"], "deletionTimestamp": "2026-01-02T03:04:05Z"}
    obj = {"apiVersion": "v1", "kind": "ConfigMap", "metadata": metadata}
    path = "/api/v1/namespaces/default/configmaps/a?fieldManager=a"
    created = [each.patch(path, obj, "application/apply-patch+yaml") for each in both]
    assert ["deletionTimestamp" in each["metadata"] for each in created] == [True, False]
