"""OpenAPI, discovery, health and metrics endpoints, as standard clients read them."""

import gzip
import json
import signal
from http.client import HTTPResponse
from pathlib import Path
from typing import Any

import pytest
import yaml
from prometheus_client.parser import text_string_to_metric_families

from pybernetes.schema import openapi_wire, scheme, wire, wire_decode
from tests.support.apiserver_process import ApiServerProcess, running_apiserver

V2_WIRE = openapi_wire.MEDIA_TYPES["v2"][0]
AGGREGATED = "application/json;g=apidiscovery.k8s.io;v={};as=APIGroupDiscoveryList"


def get(api: ApiServerProcess, path: str, **headers: str) -> tuple[HTTPResponse, bytes]:
    """Return the response and its body; `_` in a header's name stands for a hyphen."""
    connection = api.connect()
    try:
        http_headers = {name.replace("_", "-"): value for name, value in headers.items()}
        connection.request("GET", path, headers=http_headers)
        response = connection.getresponse()
        return response, response.read()
    finally:
        connection.close()


@pytest.mark.parametrize(
    "accept", [V2_WIRE.replace(".v1.0", "@v1.0"), f"{V2_WIRE};q=0.9,text/html"]
)
def test_openapi_v2_is_served_as_protobuf(api: ApiServerProcess, accept: str) -> None:
    response, raw = get(api, "/openapi/v2", Accept=accept)
    assert response.status == 200
    assert response.getheader("content-type") == V2_WIRE
    message = openapi_wire.message_class("v2").FromString(raw)
    assert message.swagger == "2.0"
    assert "io.k8s.api.core.v1.Pod" in {
        entry.name for entry in message.definitions.additional_properties
    }


def test_openapi_v2_json_supports_gzip_and_etag(api: ApiServerProcess) -> None:
    response, raw = get(api, "/openapi/v2", Accept_Encoding="gzip")
    assert response.getheader("content-encoding") == "gzip"
    assert response.getheader("vary") == "Accept"
    document = json.loads(gzip.decompress(raw))
    assert "/api/v1/namespaces/{namespace}/pods/{name}" in document["paths"]
    etag = response.getheader("etag") or ""
    again, body = get(api, "/openapi/v2", If_None_Match=etag)
    assert (again.status, body, again.getheader("etag")) == (304, b"", etag)
    assert get(api, "/openapi/v2", Accept="text/html")[0].status == 406


def test_openapi_v3_is_fetched_by_hash_and_cacheable(api: ApiServerProcess) -> None:
    index = json.loads(get(api, "/openapi/v3")[1])
    url = index["paths"]["apis/apps/v1"]["serverRelativeURL"]
    response, raw = get(api, url)
    assert response.getheader("cache-control") == "public, immutable"
    assert "GMT" in (response.getheader("expires") or "")
    assert json.loads(raw)["openapi"] == "3.0.0"
    old, _ = get(api, "/openapi/v3/apis/apps/v1?hash=0")
    assert (old.status, old.getheader("location")) == (301, url)
    unhashed, _ = get(api, "/openapi/v3/apis/apps/v1")
    assert unhashed.getheader("cache-control") == "no-cache, private"
    assert get(api, "/openapi/v3/apis/none/v1")[0].status == 404
    for path in index["paths"].values():
        assert get(api, path["serverRelativeURL"])[0].status == 200
    accept, content_type = reversed(openapi_wire.MEDIA_TYPES["v3"])
    response, raw = get(api, url, Accept=accept)
    assert response.getheader("content-type") == content_type
    assert openapi_wire.message_class("v3").FromString(raw).openapi == "3.0.0"
    assert get(api, url, Accept="text/html")[0].status == 406


@pytest.mark.parametrize("version", ["v2", "v2beta1"])
def test_aggregated_discovery_is_negotiated_and_supports_etag(
    api: ApiServerProcess, version: str
) -> None:
    accept = AGGREGATED.format(version)
    for path in ("/api", "/apis"):
        response, raw = get(api, path, Accept=f"{accept},application/json")
        assert response.getheader("content-type") == accept
        assert response.getheader("vary") == "Accept"
        discovery = json.loads(raw)
        assert discovery["apiVersion"] == f"apidiscovery.k8s.io/{version}"
        etag = response.getheader("etag") or ""
        again, _ = get(api, path, Accept=accept, If_None_Match=etag)
        assert again.status == 304
        legacy, raw = get(api, path, Accept="application/json", If_None_Match=etag)
        assert legacy.status == 200
        assert json.loads(raw)["kind"] in ("APIVersions", "APIGroupList")


def test_legacy_discovery_lists_names_and_storage_version_hashes(api: ApiServerProcess) -> None:
    resources = json.loads(get(api, "/api/v1")[1])["resources"]
    (maps,) = (one for one in resources if one["name"] == "configmaps")
    assert (maps["singularName"], maps["shortNames"]) == ("configmap", ["cm"])
    assert maps["storageVersionHash"] == "qFsyl6wFWjQ="
    events = json.loads(get(api, "/apis/events.k8s.io/v1")[1])["resources"]
    assert events[0]["storageVersionHash"] == "r2yiGXH7wu8="
    crds = json.loads(get(api, "/apis/apiextensions.k8s.io/v1")[1])["resources"]
    assert crds[0]["storageVersionHash"] == "jfWCUB31mvA="
    for unknown in ("/apis/none", "/apis/apps/v9", "/api/v2", "/apis/apps/v9/things"):
        assert get(api, unknown)[0].status == 404
    roots = json.loads(get(api, "/")[1])["paths"]
    assert {"/api/v1", "/apis/apps", "/livez/ping", "/openapi/v2", "/metrics"} <= set(roots)
    assert json.loads(get(api, "/version")[1])["gitVersion"] == "v1.36.0"


def test_legacy_discovery_is_served_as_protobuf_and_yaml(api: ApiServerProcess) -> None:
    accept = "application/vnd.kubernetes.protobuf,application/json"
    types = scheme.load().types
    for path, kind in (
        ("/api", "APIVersions"),
        ("/apis", "APIGroupList"),
        ("/apis/apps", "APIGroup"),
        ("/apis/apps/v1", "APIResourceList"),
    ):
        response, raw = get(api, path, Accept=accept)
        assert response.getheader("content-type") == "application/vnd.kubernetes.protobuf"
        envelope = wire.unwrap(raw)
        assert envelope.kind == kind
        as_json = json.loads(get(api, path)[1])
        decoded = wire_decode.decode(types[f"meta.v1.{kind}"], envelope.raw)
        assert decoded.keys() == as_json.keys() - {"kind", "apiVersion"}
        assert yaml.safe_load(get(api, path, Accept="application/yaml")[1]) == as_json
    pretty = get(api, "/apis", Accept="application/json;pretty=1")[1]
    assert pretty.startswith(b"{\n  ")


def test_verbose_health_endpoints_list_their_checks(api: ApiServerProcess) -> None:
    assert get(api, "/livez/ping")[1] == b"ok"
    lines = get(api, "/livez?verbose")[1].decode().splitlines()
    assert [line for line in lines if not line.startswith("[+]poststarthook/")] == [
        "[+]ping ok",
        "[+]log ok",
        "[+]etcd ok",
        "[+]autoregister-completion ok",
        "livez check passed",
    ]
    assert get(api, "/readyz/none")[0].status == 404
    excluded = get(api, "/readyz?verbose&exclude=etcd&exclude=moon")[1].decode().splitlines()
    assert excluded[2] == "[+]etcd excluded: ok"
    assert excluded[-2:] == [
        'warn: some health checks cannot be excluded: no matches for "moon"',
        "readyz check passed",
    ]


def test_deprecated_watch_paths_are_served(api: ApiServerProcess) -> None:
    maps = "/api/v1/namespaces/default/configmaps"
    for name in ("watched", "unwatched"):
        config_map = {"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": name}}
        assert api.request("POST", maps, config_map)[0] == 201
    one = "/api/v1/watch/namespaces/default/configmaps/watched?timeoutSeconds=1"
    with api.watch(one) as events:
        assert [obj["metadata"]["name"] for _, obj in events] == ["watched"]
    with api.watch("/api/v1/watch/configmaps?timeoutSeconds=1") as events:
        assert {"watched", "unwatched"} <= {obj["metadata"]["name"] for _, obj in events}


def test_kubectl_explain_works_with_openapi_v2_and_v3(api: ApiServerProcess) -> None:
    for output in ("plaintext", "plaintext-openapiv2"):
        text = api.kubectl("explain", "deployment.spec.strategy.type", f"--output={output}")
        assert "Deployment" in text
        assert "FIELD" in text
    assert "containers" in api.kubectl("explain", "pods.spec")
    assert "template" in api.kubectl("explain", "cronjobs.spec.jobTemplate.spec", "--recursive")


def test_kubectl_apply_validates_fields(api: ApiServerProcess) -> None:
    config: dict[str, Any] = {
        "apiVersion": "v1",
        "kind": "ConfigMap",
        "metadata": {"name": "checked", "namespace": "default"},
        "dta": {"a": "b"},
    }
    for mode in ("strict", "true"):
        error = api.kubectl("apply", f"--validate={mode}", "-f", "-", stdin=config, fails=True)
        assert 'unknown field "dta"' in error
    assert "created" in api.kubectl("apply", "--validate=ignore", "-f", "-", stdin=config)
    config["data"] = config.pop("dta")
    assert "configured" in api.kubectl("apply", "--validate=strict", "-f", "-", stdin=config)
    api.kubectl("apply", "--dry-run=server", "-f", "-", stdin=config)


def test_readyz_fails_while_the_store_is_unresponsive(tmp_path: Path) -> None:
    with running_apiserver(tmp_path, "pybernetes") as server:
        assert get(server, "/readyz")[1] == b"ok"
        server.signal("store", signal.SIGSTOP)
        response, raw = get(server, "/readyz")
        assert response.status == 500
        lines = raw.decode().splitlines()
        assert lines[:3] == ["[+]ping ok", "[+]log ok", "[-]etcd failed: reason withheld"]
        assert lines[-1] == "readyz check failed"
        assert get(server, "/readyz/etcd")[1].startswith(b"internal server error: ")
        assert get(server, "/livez?exclude=etcd")[1] == b"ok"
        server.signal("store", signal.SIGCONT)
        assert get(server, "/readyz?verbose")[0].status == 200


def test_metrics_have_kubernetes_names(api: ApiServerProcess) -> None:
    maps = "/api/v1/namespaces/default/configmaps"
    config_map = {"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "counted"}}
    assert api.request("POST", maps, config_map)[0] == 201
    assert api.request("GET", f"{maps}/none")[0] == 404
    with api.watch(f"{maps}?watch=1") as events:
        next(events)
        text = get(api, "/metrics")[1].decode()
    families = {one.name: one for one in text_string_to_metric_families(text)}

    def sample(family: str, **labels: str) -> float:
        (value,) = (
            one.value
            for one in families[family].samples
            if labels.items() <= one.labels.items() and not one.name.endswith(("_bucket", "_sum"))
        )
        return value

    posted = {"verb": "POST", "resource": "configmaps", "scope": "resource", "dry_run": ""}
    assert sample("apiserver_request", **posted, code="201", component="apiserver") >= 1
    assert sample("apiserver_request", verb="GET", resource="configmaps", code="404") >= 1
    assert sample("apiserver_request_duration_seconds", **posted) >= 1
    assert sample("apiserver_longrunning_requests", verb="WATCH", resource="configmaps") == 1
    assert sample("apiserver_current_inflight_requests", request_kind="readOnly") == 1
    assert sample("apiserver_watch_events", resource="configmaps", version="v1") >= 1
    assert sample("apiserver_storage_objects", resource="configmaps") >= 1
    assert sample("apiserver_resource_objects", group="apps", resource="deployments") == 0
    assert sample("apiserver_init_events", resource="configmaps") == 0
    assert sample("etcd_request_duration_seconds", operation="create", resource="configmaps") >= 1
    assert sample("kubernetes_build_info", git_version="v1.36.0") == 1
    assert {"apiserver_response_sizes", "process_cpu_seconds"} <= families.keys()
    assert get(api, "/metrics")[0].getheader("content-type") == (
        "text/plain; version=0.0.4; charset=utf-8"
    )
