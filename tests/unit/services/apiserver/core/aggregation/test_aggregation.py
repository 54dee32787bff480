"""APIServices: availability, automatic registration, discovery and OpenAPI merging."""

from datetime import UTC, datetime

import pytest

from pybernetes.machinery.resource import Json
from pybernetes.services.apiserver.core.aggregation import conditions, descriptions, registration
from pybernetes.services.apiserver.core.aggregation.conditions import LOCAL, PASSED
from pybernetes.services.apiserver.core.aggregation.descriptions import GroupVersionDiscovery
from pybernetes.services.apiserver.core.aggregation.swagger import merged
from pybernetes.services.apiserver.core.discovery import Discovery

NOW = datetime(2026, 1, 1, tzinfo=UTC)
LATER = datetime(2026, 1, 2, tzinfo=UTC)
REFERENCE = {"namespace": "far", "name": "toys"}
SERVICE: Json = {"spec": {"ports": [{"port": 443, "name": "https"}]}}


def endpoint_slice(name: str = "https", *, is_ready: bool = True) -> Json:
    endpoint = {"addresses": ["10.0.0.1"], "conditions": {"ready": is_ready}}
    return {"ports": [{"name": name, "port": 8443}], "endpoints": [endpoint]}


@pytest.mark.parametrize(
    ("service", "slices", "reason", "message"),
    [
        (None, [], "ServiceNotFound", 'service/toys in "far" is not present'),
        (
            {"spec": {"ports": [{"port": 80}]}},
            [],
            "ServicePortError",
            'service/toys in "far" is not listening on port 443',
        ),
        (
            SERVICE,
            [],
            "EndpointsNotFound",
            'cannot find endpointslices for service/toys in "far"',
        ),
        (
            SERVICE,
            [endpoint_slice("http"), endpoint_slice(is_ready=False)],
            "MissingEndpoints",
            'endpointslices for service/toys in "far" have no addresses with port name "https"',
        ),
    ],
)
def test_unavailable_service_has_a_reason_and_message(
    service: Json | None, slices: list[Json], reason: str, message: str
) -> None:
    condition = conditions.check_service(REFERENCE, service, slices)
    assert condition is not None
    assert (condition.reason, condition.message) == (reason, message)


def test_ready_endpoint_or_external_name_is_available() -> None:
    assert conditions.check_service(REFERENCE, SERVICE, [endpoint_slice()]) is None
    external_name = {"spec": {"type": "ExternalName", "externalName": "example.com"}}
    assert conditions.check_service(REFERENCE, external_name, []) is None


def test_a_condition_is_written_only_when_it_changes_and_keeps_its_time() -> None:
    passed = conditions.with_condition({}, PASSED, NOW)
    assert passed is not None
    assert conditions.is_available(passed)
    assert conditions.with_condition(passed, PASSED, LATER) is None
    renamed = conditions.with_condition(passed, LOCAL, LATER)
    assert renamed is not None
    (condition,) = renamed["status"]["conditions"]
    assert (condition["reason"], condition["lastTransitionTime"]) == (
        "Local",
        "2026-01-01T00:00:00Z",
    )
    failed = conditions.with_condition(passed, conditions.discovery_failed("no"), LATER)
    assert failed is not None
    assert not conditions.is_available(failed)


def test_local_groups_are_registered_and_deleted_crds_unregistered() -> None:
    group_versions = [("", "v1"), ("apps", "v1"), ("metrics.k8s.io", "v1beta1")]
    changes = registration.changes(group_versions, [("toys.example.com", "v1")], {}, NOW)
    registered = {each["metadata"]["name"]: each for each in changes.missing}
    assert list(registered) == ["v1.", "v1.apps", "v1.toys.example.com"]
    assert registered["v1."]["spec"]["groupPriorityMinimum"] == 18_000
    assert registered["v1.toys.example.com"]["metadata"]["labels"] == {registration.MANAGED: "true"}
    again = registration.changes(group_versions, [], registered, NOW)
    assert (again.missing, again.obsolete, again.status_updates) == (
        (),
        ("v1.toys.example.com",),
        (),
    )


def test_legacy_discovery_is_converted_to_aggregated() -> None:
    legacy = {
        "resources": [
            {"name": "toys/status", "kind": "Toy", "verbs": ["get"], "namespaced": True},
            {"name": "toys", "kind": "Toy", "verbs": ["list"], "shortNames": ["t"]}
            | {"namespaced": True, "singularName": "toy"},
        ]
    }
    (toys,) = descriptions.resources_from_legacy(legacy)
    assert (toys["resource"], toys["scope"], toys["shortNames"]) == ("toys", "Namespaced", ["t"])
    assert [part["subresource"] for part in toys["subresources"]] == ["status"]
    assert descriptions.resources_from_legacy({"resources": None}) == ()
    with pytest.raises(ValueError, match="cannot unmarshal string"):
        descriptions.resources_from_legacy({"resources": ["toys"]})


def test_discovery_orders_api_services_by_priority_and_removes_them() -> None:
    discovery = Discovery(())
    first = GroupVersionDiscovery(
        "a.example.com", "v1", 100, 10, ({"resource": "toys"},), is_current=True
    )
    second = GroupVersionDiscovery("a.example.com", "v2", 100, 20)
    discovery.describe("v1.a.example.com", first)
    discovery.describe("v2.a.example.com", second)
    discovery.describe("v1.b.example.com", GroupVersionDiscovery("b.example.com", "v1", 200, 10))
    assert [each["name"] for each in discovery.group_list()["groups"]] == [
        "b.example.com",
        "a.example.com",
    ]
    group = discovery.group("a.example.com")
    assert group is not None
    assert group["preferredVersion"]["version"] == "v2"
    assert [second.entry["freshness"], first.entry["freshness"]] == ["Stale", "Current"]
    for name in ("v1.a.example.com", "v2.a.example.com"):
        discovery.describe(name, None)
    assert discovery.group("a.example.com") is None


def test_conflicting_openapi_definitions_are_renamed_on_merge() -> None:
    def document(path: str, status: str, **definitions: Json) -> Json:
        item = {"get": {"schema": {"$ref": "#/definitions/Toy"}}}
        definitions["Toy"] = {"properties": {"status": {"$ref": "#/definitions/Status"}}}
        definitions["Status"] = {"type": status}
        return {"paths": {path: item}, "definitions": definitions}

    local = document("/apis/apps/v1/toys", "string")
    remote = document("/apis/a.example.com/v1/toys", "integer", Unused={})
    remote["paths"]["/apis/apps/v1/stolen"] = {}
    combined = merged(local, {"apis/a.example.com/v1": remote})
    assert list(combined["paths"]) == ["/apis/apps/v1/toys", "/apis/a.example.com/v1/toys"]
    assert combined["definitions"] == {
        **local["definitions"],
        "Status_v2": {"type": "integer"},
        "Toy_v2": {"properties": {"status": {"$ref": "#/definitions/Status_v2"}}},
    }
