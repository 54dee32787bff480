"""Reading the discovery documents of an aggregated API server."""

import pytest

from pybernetes.services.apiserver.core.aggregation import descriptions

VERSIONS = [{"version": "v2"}, {"version": "v1", "resources": [{"resource": "things"}]}]
DOCUMENT = {"items": [{"metadata": {"name": "a.b"}, "versions": VERSIONS}]}


@pytest.mark.parametrize(
    ("group", "version", "names"), [("a.b", "v1", ["things"]), ("a.b", "v3", []), ("c.d", "v1", [])]
)
def test_resources_are_found_by_group_and_version(group, version, names):
    assert [
        each["resource"]
        for each in descriptions.resources_from_aggregated(DOCUMENT, group, version)
    ] == names


@pytest.mark.parametrize(
    ("document", "message"),
    [
        ({"kind": "Status"}, "expected an APIResourceList"),
        ({"resources": [{"name": "a"}, {"name": "a/b", "namespaced": True}]}, "scope of a/b"),
    ],
)
def test_malformed_resource_list_is_refused(document, message):
    with pytest.raises(ValueError, match=message):
        descriptions.resources_from_legacy(document)
