"""Discovery of versions, groups and resources, aggregated and unaggregated."""

from contextlib import closing

import pytest

from tests.support.api_session import ApiSession

AGGREGATED = "application/json;g=apidiscovery.k8s.io;v={};as=APIGroupDiscoveryList"
V2, V2BETA1, V1 = (AGGREGATED.format(version) for version in ("v2", "v2beta1", "v1"))
STABLE = {
    "v1": {"pods", "nodes", "configmaps", "secrets", "services", "namespaces"},
    "apps/v1": {"deployments", "statefulsets", "daemonsets", "replicasets"},
    "batch/v1": {"jobs", "cronjobs"},
    "coordination.k8s.io/v1": {"leases"},
    "discovery.k8s.io/v1": {"endpointslices"},
    "events.k8s.io/v1": {"events"},
    "networking.k8s.io/v1": {"ingresses", "networkpolicies", "ingressclasses"},
    "node.k8s.io/v1": {"runtimeclasses"},
    "policy/v1": {"poddisruptionbudgets"},
    "rbac.authorization.k8s.io/v1": {"roles", "clusterroles"},
    "scheduling.k8s.io/v1": {"priorityclasses"},
    "storage.k8s.io/v1": {"storageclasses", "volumeattachments", "csidrivers"},
    "admissionregistration.k8s.io/v1": {"validatingwebhookconfigurations"},
    "apiextensions.k8s.io/v1": {"customresourcedefinitions"},
    "apiregistration.k8s.io/v1": {"apiservices"},
    "authentication.k8s.io/v1": {"tokenreviews"},
    "authorization.k8s.io/v1": {"subjectaccessreviews"},
    "certificates.k8s.io/v1": {"certificatesigningrequests"},
    "flowcontrol.apiserver.k8s.io/v1": {"flowschemas", "prioritylevelconfigurations"},
    "resource.k8s.io/v1": {"deviceclasses", "resourceclaims", "resourceslices"},
}


def root(group_version: str) -> str:
    return f"/{'apis' if '/' in group_version else 'api'}/{group_version}"


def test_major_and_minor_version_are_integers(api: ApiSession) -> None:
    version_info = api.get("/version")
    assert (int(version_info["major"]), int(version_info["minor"])) == (1, 36)
    assert version_info["gitVersion"].startswith("v1.36.")


@pytest.mark.parametrize("group_version", STABLE)
def test_stable_resources_are_served(api: ApiSession, group_version: str) -> None:
    discovery = api.get(root(group_version))
    assert (discovery["kind"], discovery["groupVersion"]) == ("APIResourceList", group_version)
    assert STABLE[group_version] <= {each["name"] for each in discovery["resources"]}


def test_preferred_version_of_each_group_is_served(api: ApiSession) -> None:
    discovery = api.get("/apis")
    assert (discovery["kind"], discovery["apiVersion"]) == ("APIGroupList", "v1")
    for group in discovery["groups"]:
        single = api.get(f"/apis/{group['name']}")
        assert single == {"kind": "APIGroup", "apiVersion": "v1", **group}
        assert group["preferredVersion"] in group["versions"]
        for version in group["versions"]:
            assert version["groupVersion"] == f"{group['name']}/{version['version']}"
            resource_list = api.get(f"/apis/{version['groupVersion']}")
            assert resource_list["groupVersion"] == version["groupVersion"]
            assert resource_list["resources"]


def test_core_group_reports_its_version_and_server_address(api: ApiSession) -> None:
    discovery = api.get("/api")
    assert (discovery["kind"], discovery["versions"]) == ("APIVersions", ["v1"])
    [address] = discovery["serverAddressByClientCIDRs"]
    assert address["clientCIDR"] == "0.0.0.0/0"
    assert address["serverAddress"]


@pytest.mark.parametrize("path", ["/api", "/apis"])
@pytest.mark.parametrize(("accept", "version"), [(V2, "v2"), (V2BETA1, "v2beta1")])
def test_aggregated_discovery_uses_the_requested_version(
    api: ApiSession, path: str, accept: str, version: str
) -> None:
    response = api.request("GET", path, accept=accept)
    assert (response.status, response.content_type) == (200, accept)
    assert response.body["kind"] == "APIGroupDiscoveryList"
    assert response.body["apiVersion"] == f"apidiscovery.k8s.io/{version}"


@pytest.mark.parametrize("path", ["/api", "/apis"])
@pytest.mark.parametrize(
    ("accept", "content_type"),
    [
        (f"{V2},{V2BETA1},application/json", V2),
        (f"{V2BETA1},{V2},application/json", V2BETA1),
        (f"{V1},{V2},application/json", V2),
        (f"{V1},application/json", "application/json"),
        ("application/json", "application/json"),
        ("*/*", "application/json"),
    ],
)
def test_first_supported_discovery_media_type_is_chosen(
    api: ApiSession, path: str, accept: str, content_type: str
) -> None:
    response = api.request("GET", path, accept=accept)
    assert (response.status, response.content_type) == (200, content_type)


def test_unknown_discovery_version_is_not_acceptable(api: ApiSession) -> None:
    for path in ("/api", "/apis"):
        assert api.request("GET", path, accept=V1).status == 406


def test_aggregated_discovery_matches_unaggregated_discovery(api: ApiSession) -> None:
    for path in ("/api", "/apis"):
        for group in api.get(path, V2)["items"]:
            for version in group["versions"]:
                name = group["metadata"].get("name", "")
                resource_list = api.get(f"{path}/{name}/{version['version']}".replace("//", "/"))
                unaggregated = {
                    each["name"]: (sorted(each["verbs"]), each["kind"], each["namespaced"])
                    for each in resource_list["resources"]
                }
                aggregated = {}
                for each in version["resources"]:
                    namespaced = each["scope"] == "Namespaced"
                    kinds = [(each["resource"], each)] + [
                        (f"{each['resource']}/{sub['subresource']}", sub)
                        for sub in each.get("subresources", ())
                    ]
                    for resource, entry in kinds:
                        kind = entry["responseKind"]["kind"]
                        aggregated[resource] = (sorted(entry["verbs"]), kind, namespaced)
                    assert version["freshness"] == "Current"
                assert aggregated == unaggregated


def test_discovery_with_a_matching_etag_is_not_modified(api: ApiSession) -> None:
    first = api.server.connect()
    first.request("GET", "/apis", headers={"Accept": V2})
    response = first.getresponse()
    tag = response.getheader("ETag")
    response.read()
    assert tag
    first.request("GET", "/apis", headers={"Accept": V2, "If-None-Match": tag})
    again = first.getresponse()
    assert (again.status, again.read()) == (304, b"")
    first.close()


def test_openapi_schemas_of_each_group_are_published(api: ApiSession) -> None:
    paths = api.get("/openapi/v3")["paths"]
    assert {root(version).lstrip("/") for version in STABLE} <= set(paths)
    schemas = api.get(paths["apis/apps/v1"]["serverRelativeURL"])["components"]["schemas"]
    kinds = schemas["io.k8s.api.apps.v1.Deployment"]["x-kubernetes-group-version-kind"]
    assert {"group": "apps", "version": "v1", "kind": "Deployment"} in kinds
    old = api.get("/openapi/v2")
    assert old["swagger"] == "2.0"
    assert "io.k8s.api.core.v1.Pod" in old["definitions"]


@pytest.mark.parametrize("path", ["/healthz", "/livez", "/readyz", "/livez/ping"])
def test_health_endpoints_return_ok(api: ApiSession, path: str) -> None:
    assert api.get(path) == "ok"


def test_unserved_paths_are_not_found(api: ApiSession) -> None:
    for path in ("/apis/nobody.example.com", "/apis/apps/v9", "/api/v1/nothings"):
        assert api.request("GET", path).status == 404


def test_health_check_names_match_kube_apiserver(api: ApiSession) -> None:
    for endpoint in ("healthz", "livez", "readyz"):
        assert "[+]poststarthook/crd-informer-synced ok" in api.get(f"/{endpoint}?verbose")
        assert api.get(f"/{endpoint}/poststarthook/rbac/bootstrap-roles") == "ok"


def test_statusz_and_flagz_negotiate_format_and_require_authorization(api: ApiSession) -> None:
    structured = "application/json;v=v1beta1;g=config.k8s.io;as="
    status = api.get("/statusz", f"{structured}Statusz")
    assert (status["kind"], status["emulationVersion"]) == ("Statusz", "1.36")
    assert status["paths"] == [
        "/flagz",
        "/healthz",
        "/livez",
        "/metrics",
        "/readyz",
        "/statusz",
        "/version",
    ]
    assert api.get("/flagz", f"{structured}Flagz")["flags"]["enable-bootstrap-token-auth"] == "true"
    assert "\nmax-requests-inflight: 400\n" in api.get("/flagz", "application/json, */*")
    api.expect_error(406, "GET", "/flagz")
    with closing(ApiSession(api.server, headers={"Impersonate-User": "nobody"})) as unauthorized:
        for path in ("/statusz", "/flagz"):
            unauthorized.expect_error(403, "GET", path)
