"""The official client and lightkube use the resources of Kubernetes 1.37 through their models."""

import lightkube
import pytest
from kubernetes import client, config
from lightkube.resources import certificates_v1, resource_v1, storagemigration_v1

from pybernetes.machinery.releases import DEFAULT, NEWEST
from tests.support.apiserver_process import ApiServerProcess
from tests.support.paths import ROOT
from tests.support.sample_kinds import sample_kinds
from tests.support.signer_objects import condition

KINDS = {
    each.plural: each
    for each in sample_kinds(ROOT / "tests/conformance/kinds.yaml", NEWEST)
    if not each.is_in(DEFAULT)
}
MODELS = {
    "clustertrustbundles": (
        certificates_v1.ClusterTrustBundle,
        client.CertificatesV1Api,
        "cluster_trust_bundle",
    ),
    "podcertificaterequests": (
        certificates_v1.PodCertificateRequest,
        client.CertificatesV1Api,
        "namespaced_pod_certificate_request",
    ),
    "devicetaintrules": (resource_v1.DeviceTaintRule, client.ResourceV1Api, "device_taint_rule"),
    "storageversionmigrations": (
        storagemigration_v1.StorageVersionMigration,
        client.StoragemigrationV1Api,
        "storage_version_migration",
    ),
}
"""lightkube's resource, the official client's API, and the suffix of that API's methods."""
STATUS = {"status": {"conditions": [condition("Failed")]}}


@pytest.fixture(scope="module")
def kubeconfig(tmp_path_factory):
    server = ApiServerProcess(tmp_path_factory.mktemp("api"), "pybernetes")
    server.flags = ("--emulated-version=1.37",)
    try:
        server.start_store()
        server.start_apiserver()
        yield server.environment()["KUBECONFIG"]
    finally:
        server.stop_all()


def manifest(plural, number):
    head = {"apiVersion": KINDS[plural].group_version, "kind": MODELS[plural][0].__name__}
    return head | KINDS[plural].make(number, "default")


@pytest.mark.parametrize("plural", KINDS)
def test_the_official_client(kubeconfig, plural):
    _, api_class, suffix = MODELS[plural]
    scope = {"namespace": "default"} if KINDS[plural].namespaced else {}
    obj = manifest(plural, 1)
    name = obj["metadata"]["name"]
    with config.new_client_from_config(config_file=kubeconfig) as connection:

        def call(verb, part="", **arguments):
            return getattr(api_class(connection), f"{verb}_{suffix}{part}")(**scope, **arguments)

        created = call("create", body=getattr(client, f"V1{obj['kind']}").from_dict(obj))
        stored = connection.sanitize_for_serialization(created)["spec"]
        assert stored.keys() >= obj["spec"].keys()
        created.metadata.labels = {"client": "official"}
        replaced = call("replace", name=name, body=created)
        assert call("list", label_selector="client=official").items[0].spec == replaced.spec
        if plural != "clustertrustbundles":
            patched = call("patch", "_status", name=name, body=STATUS)
            assert [each.type for each in patched.status.conditions] == ["Failed"]
        call("delete", name=name)
        assert call("list", label_selector="client=official").items == []
        connection.rest_client.pool_manager.clear()


@pytest.mark.parametrize("plural", KINDS)
async def test_lightkube(kubeconfig, plural):
    resource = MODELS[plural][0]
    obj = manifest(plural, 2)
    name = obj["metadata"]["name"]
    settings = lightkube.KubeConfig.from_file(kubeconfig)
    async with lightkube.AsyncClient(settings, "default", field_manager="tests") as api:
        applied = await api.apply(resource.from_dict(obj))
        assert applied.spec.to_dict().keys() >= obj["spec"].keys()
        assert (await api.get(resource, name)).spec == applied.spec
        if plural != "clustertrustbundles":
            patched = await api.patch(resource.Status, name, STATUS)
            assert [each.type for each in patched.status.conditions] == ["Failed"]
        await api.delete(resource, name)
        assert [each async for each in api.list(resource)] == []
