"""List pagination at a consistent resourceVersion, and Table content negotiation."""

import json
from contextlib import closing
from itertools import islice

import pytest

from tests.support.api_session import ApiSession, names_of

SPEC = {"spec": {"containers": [{"name": "main", "image": "nginx:1"}]}}
COUNT = 23
LIMIT = 7
TABLE = "application/json;as=Table;v=v1;g=meta.k8s.io"


@pytest.fixture
def templates(api: ApiSession, namespace: str) -> str:
    path = f"/api/v1/namespaces/{namespace}/podtemplates"
    for number in range(COUNT):
        metadata = {"name": f"template-{number:02}", "labels": {"half": str(number % 2)}}
        api.post(path, {"metadata": metadata, "template": SPEC})
    return path


def test_pages_share_a_resource_version_and_report_remaining_items(
    api: ApiSession, templates: str
) -> None:
    page = api.get(f"{templates}?limit={LIMIT}")
    version = page["metadata"]["resourceVersion"]
    names = names_of(page)
    api.delete(f"{templates}/template-20")
    api.post(templates, {"metadata": {"name": "template-99"}, "template": SPEC})
    while token := page["metadata"].get("continue"):
        assert page["metadata"]["remainingItemCount"] == COUNT - len(names)
        page = api.get(f"{templates}?limit={LIMIT}&continue={token}")
        assert len(page["items"]) <= LIMIT
        assert page["metadata"]["resourceVersion"] == version
        names += names_of(page)
    assert "remainingItemCount" not in page["metadata"]
    assert names == [f"template-{number:02}" for number in range(COUNT)]
    full_list = api.get(templates)
    assert "continue" not in full_list["metadata"]
    assert "template-99" in names_of(full_list)
    assert "template-20" not in names_of(full_list)


def test_pages_with_a_selector_omit_remaining_item_count(api: ApiSession, templates: str) -> None:
    selected = f"{templates}?labelSelector=half%3D1&limit=5"
    page = api.get(selected)
    names = names_of(page)
    while token := page["metadata"].get("continue"):
        assert "remainingItemCount" not in page["metadata"]
        page = api.get(f"{selected}&continue={token}")
        names += names_of(page)
    assert names == [f"template-{number:02}" for number in range(1, COUNT, 2)]


@pytest.mark.sampled
@pytest.mark.parametrize(
    ("query", "status"),
    [
        ("limit=5&continue=nonsense", 400),
        ("limit=5&resourceVersion=1&continue={token}", 400),
        ("limit=some", 400),
        ("resourceVersionMatch=Exact", 422),
        ("resourceVersion=0&resourceVersionMatch=Exact", 422),
        ("resourceVersion=0&resourceVersionMatch=Some", 422),
        ("resourceVersion=1&resourceVersionMatch=Exact&continue={token}", 422),
        ("sendInitialEvents=true", 422),
        ("watch=1&sendInitialEvents=true", 422),
        ("watch=1&resourceVersionMatch=NotOlderThan", 422),
        ("resourceVersion=nonsense", 400),
    ],
)
def test_invalid_list_options_are_rejected(
    api: ApiSession, templates: str, query: str, status: int
) -> None:
    token = api.get(f"{templates}?limit=5")["metadata"]["continue"]
    response = api.request("GET", f"{templates}?{query.format(token=token)}")
    assert response.status == status, response.body


def test_paginated_table_has_columns_and_a_continue_token(api: ApiSession, templates: str) -> None:
    page = api.get(f"{templates}?limit={LIMIT}", TABLE)
    columns = [each["name"] for each in page["columnDefinitions"]]
    assert columns == ["Name", "Containers", "Images", "Pod Labels"]
    assert [row["cells"][0] for row in page["rows"]] == [f"template-{n:02}" for n in range(LIMIT)]
    assert page["metadata"]["remainingItemCount"] == COUNT - LIMIT
    token = page["metadata"]["continue"]
    rest = api.get(f"{templates}?continue={token}", TABLE)
    assert len(rest["rows"]) == COUNT - LIMIT


@pytest.mark.parametrize(("include", "kind"), [("None", None), ("Object", "PodTemplate")])
def test_table_rows_honor_include_object(
    api: ApiSession, templates: str, include: str, kind: str | None
) -> None:
    page = api.get(f"{templates}?limit=1&includeObject={include}", TABLE)
    [row] = page["rows"]
    embedded = row.get("object")
    assert (embedded and embedded["kind"]) == kind


def test_tables_and_metadata_lists_include_all_metadata(api: ApiSession, templates: str) -> None:
    items = api.get(templates)["items"]
    metadata = [item["metadata"] for item in items]
    assert all(each["managedFields"] for each in metadata)
    rows = api.get(templates, TABLE)["rows"]
    assert [row["object"]["metadata"] for row in rows] == metadata
    rows = api.get(f"{templates}?includeObject=Object", TABLE)["rows"]
    assert [row["object"] for row in rows] == [
        {"kind": "PodTemplate", "apiVersion": "v1"} | item for item in items
    ]
    partial = TABLE.replace("Table", "PartialObjectMetadataList")
    partial_items = api.get(templates, partial)["items"]
    assert [item["metadata"] for item in partial_items] == metadata


def test_invalid_include_object_is_a_bad_request(api: ApiSession, templates: str) -> None:
    for query in ("includeObject=Everything", "watch=1&includeObject=Everything"):
        response = api.request("GET", f"{templates}?{query}", accept=TABLE)
        assert (response.status, response.body["reason"]) == (400, "BadRequest")


@pytest.mark.parametrize(
    "accept",
    [
        "application/json;as=Table;v=v1beta9;g=meta.k8s.io",
        "application/json;as=Shelf;v=v1;g=meta.k8s.io",
        "text/css",
    ],
)
def test_unknown_list_media_type_is_not_acceptable(
    api: ApiSession, templates: str, accept: str
) -> None:
    response = api.request("GET", templates, accept=accept)
    assert (response.status, response.body["reason"]) == (406, "NotAcceptable")


def test_access_review_as_table_is_not_acceptable(api: ApiSession) -> None:
    path = "/apis/authorization.k8s.io/v1/selfsubjectaccessreviews"
    body = {"spec": {"resourceAttributes": {"namespace": "", "verb": "list", "resource": "pods"}}}
    status = api.expect_error(406, "POST", path, body, accept=TABLE)
    assert status["reason"] == "NotAcceptable"
    assert "only the following media types are accepted" in status["message"]


def test_table_watch_list_matches_get_and_ends_with_a_bookmark(
    api: ApiSession, namespace: str
) -> None:
    path = f"/api/v1/namespaces/{namespace}/podtemplates"
    for name in "ab":
        api.post(path, {"metadata": {"name": name}, "template": SPEC})
    first, second = (api.get(f"{path}/{name}", TABLE) for name in "ab")
    query = "watch=1&sendInitialEvents=1&resourceVersionMatch=NotOlderThan&allowWatchBookmarks=1"
    with closing(api.server.connect()) as connection:
        connection.request("GET", f"{path}?{query}", headers={"Accept": TABLE})
        *added, end = map(json.loads, islice(connection.getresponse(), 3))
    assert [each["object"] for each in added] == [first, {**second, "columnDefinitions": None}]
    (row,) = end["object"]["rows"]
    assert row["object"]["metadata"]["annotations"] == {"k8s.io/initial-events-end": "true"}
