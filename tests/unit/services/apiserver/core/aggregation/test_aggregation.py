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


def piece(name: str = "https", *, is_ready: bool = True) -> Json:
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
            [piece("http"), piece(is_ready=False)],
            "MissingEndpoints",
            'endpointslices for service/toys in "far" have no addresses with port name "https"',
        ),
    ],
)
def test_what_keeps_a_server_from_being_asked(
    service: Json | None, slices: list[Json], reason: str, message: str
) -> None:
    found = conditions.check_service(REFERENCE, service, slices)
    assert found is not None
    assert (found.reason, found.message) == (reason, message)


def test_a_server_behind_a_ready_endpoint_can_be_asked() -> None:
    assert conditions.check_service(REFERENCE, SERVICE, [piece()]) is None
    outside = {"spec": {"type": "ExternalName", "externalName": "example.com"}}
    assert conditions.check_service(REFERENCE, outside, []) is None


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


def test_our_own_groups_are_registered_and_those_of_gone_definitions_are_not() -> None:
    served = [("", "v1"), ("apps", "v1"), ("metrics.k8s.io", "v1beta1")]
    found = registration.changes(served, [("toys.example.com", "v1")], {}, NOW)
    made = {each["metadata"]["name"]: each for each in found.missing}
    assert list(made) == ["v1.", "v1.apps", "v1.toys.example.com"]
    assert made["v1."]["spec"]["groupPriorityMinimum"] == 18_000
    assert made["v1.toys.example.com"]["metadata"]["labels"] == {registration.MANAGED: "true"}
    again = registration.changes(served, [], made, NOW)
    assert (again.missing, again.obsolete, again.status_updates) == (
        (),
        ("v1.toys.example.com",),
        (),
    )


def test_servers_that_know_only_the_elder_discovery_are_described_too() -> None:
    listed = {
        "resources": [
            {"name": "toys/status", "kind": "Toy", "verbs": ["get"], "namespaced": True},
            {"name": "toys", "kind": "Toy", "verbs": ["list"], "shortNames": ["t"]}
            | {"namespaced": True, "singularName": "toy"},
        ]
    }
    (toys,) = descriptions.of_list(listed)
    assert (toys["resource"], toys["scope"], toys["shortNames"]) == ("toys", "Namespaced", ["t"])
    assert [part["subresource"] for part in toys["subresources"]] == ["status"]


def test_discovery_tells_of_other_servers_by_their_priority_and_forgets_them() -> None:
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


def test_schemas_of_others_join_ours_under_names_of_their_own() -> None:
    def document(path: str, status: str, **definitions: Json) -> Json:
        item = {"get": {"schema": {"$ref": "#/definitions/Toy"}}}
        definitions["Toy"] = {"properties": {"status": {"$ref": "#/definitions/Status"}}}
        definitions["Status"] = {"type": status}
        return {"paths": {path: item}, "definitions": definitions}

    ours = document("/apis/apps/v1/toys", "string")
    theirs = document("/apis/a.example.com/v1/toys", "integer", Unused={})
    theirs["paths"]["/apis/apps/v1/stolen"] = {}
    whole = merged(ours, {"apis/a.example.com/v1": theirs})
    assert list(whole["paths"]) == ["/apis/apps/v1/toys", "/apis/a.example.com/v1/toys"]
    assert whole["definitions"] == {
        **ours["definitions"],
        "Status_v2": {"type": "integer"},
        "Toy_v2": {"properties": {"status": {"$ref": "#/definitions/Status_v2"}}},
    }
