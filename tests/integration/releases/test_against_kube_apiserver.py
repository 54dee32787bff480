"""An emulated release answers as the kube-apiserver of that release does."""

import pytest

from pybernetes.machinery import releases
from tests.support import release_probes
from tests.support.kube_apiserver import Reference

pytestmark = [pytest.mark.core, pytest.mark.needs("kube-apiserver", "etcd")]

UNGATED_STATUS = {
    "claim status that an update omits",
    "core.v1.ContainerStatus.allocatedResources",
    "core.v1.ContainerStatus.allocatedResourcesStatus",
    "core.v1.ContainerStatus.resources",
    "core.v1.ContainerStatus.user",
    "core.v1.NodeStatus.features",
    "core.v1.PodStatus.resourceClaimStatuses",
    "core.v1.ResourceHealth.message",
}
"""Before 1.33, Kubernetes overlooks these gated fields in status updates; see docs/versions.md."""


@pytest.fixture(scope="module")
def real(start, tmp_path_factory):
    return start(server=Reference(tmp_path_factory.mktemp("real"), "etcd"))


@pytest.fixture(scope="module")
def minor(real):
    return releases.minor_of(real.get("/version")["gitVersion"])


@pytest.fixture(scope="module")
def ours(start, minor):
    return start(f"--emulated-version=1.{minor}", "--addons=false")


def differences(ours, real):
    keys = sorted({*ours, *real})
    return {key: (ours.get(key), real.get(key)) for key in keys if ours.get(key) != real.get(key)}


def test_version(ours, real):
    documents = [each.get("/version") for each in (ours, real)]
    assert documents[0].keys() == documents[1].keys()
    assert not [key for key in differences(*documents) if "minor" in key.lower()]


def resources(session):
    groups = [
        each["groupVersion"]
        for group in session.get("/apis")["groups"]
        for each in group["versions"]
    ]
    paths = ["/api/v1", *(f"/apis/{each}" for each in groups if "beta" not in each)]
    return {
        f"{path}/{each['name']}": {**each, "storageVersionHash": None}
        for path in paths
        for each in session.get(path)["resources"]
    }


def test_discovery(ours, real):
    assert differences(resources(ours), resources(real)) == {}


def openapi_fields(session):
    """Return each built-in field's type, markers and whether it is required; and the enums."""
    fields = {}
    enums = {}
    for name, definition in session.get("/openapi/v2")["definitions"].items():
        if (
            not name.startswith("io.k8s.")
            or "beta" in name
            or name.endswith((".Info", ".ShardInfo"))
        ):
            continue
        for field, schema in definition.get("properties", {}).items():
            if values := schema.get("items", schema.get("additionalProperties", schema)).pop(
                "enum", None
            ):
                enums[f"{name}.{field}"] = set(values) - {""}
            if schema.get("type") != "array":
                schema.pop("x-kubernetes-list-type", None)  # misplaced upstream
            is_required = field in definition.get("required", ())
            fields[f"{name}.{field}"] = {**schema, "description": "", "required": is_required}
    return fields, enums


def test_every_openapi_field(ours, real):
    (our_fields, our_enums), (real_fields, real_enums) = map(openapi_fields, (ours, real))
    assert differences(our_fields, real_fields) == {}
    assert differences(real_enums | our_enums, our_enums | real_enums) == {}


def test_a_dry_run_of_each_field_and_rule(ours, real, minor):
    probes = [*release_probes.of_fields(), *release_probes.of_rules()]
    outcomes = [
        {
            probe.name: probe.outcome(session, number)
            for number, probe in enumerate(probes, 1)
            if minor >= 33 or probe.name not in UNGATED_STATUS
        }
        for session in (ours, real)
    ]
    assert differences(*outcomes) == {}


def test_streaming_lists(ours, real):
    query = "watch=1&sendInitialEvents=true&resourceVersionMatch=NotOlderThan&timeoutSeconds=1"
    statuses = [
        each.server.exchange("GET", f"/api/v1/pods?{query}")[0].status for each in (ours, real)
    ]
    assert statuses[0] == statuses[1]
