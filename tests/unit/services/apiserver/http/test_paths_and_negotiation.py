"""REST handling without a socket: paths, verbs, content negotiation and error messages."""

import pytest

from pybernetes.machinery.errors import BadRequest, NotAcceptable
from pybernetes.services.apiserver.auth import authz
from pybernetes.services.apiserver.auth.authn import AUTHENTICATED, User
from pybernetes.services.apiserver.core.auth.grants import Access
from pybernetes.services.apiserver.http.paths import ResourcePath, parse, verb_of
from pybernetes.services.apiserver.wire.messages import warning_headers
from pybernetes.services.apiserver.wire.negotiate import (
    AGGREGATED,
    PARTIAL,
    TABLE,
    Form,
    accepts_gzip,
    body_type,
    error_form,
    form,
)
from pybernetes.transport.http.query import Query

BOB = User("bob", ("dev", AUTHENTICATED))


@pytest.mark.parametrize(
    ("path", "expected"),
    [
        ("/api/v1/pods", ResourcePath("", "v1", "pods")),
        ("/api/v1/namespaces", ResourcePath("", "v1", "namespaces")),
        ("/api/v1/namespaces/a", ResourcePath("", "v1", "namespaces", "", "a")),
        (
            "/api/v1/namespaces/a/finalize",
            ResourcePath("", "v1", "namespaces", "", "a", "finalize"),
        ),
        ("/api/v1/namespaces/a/pods", ResourcePath("", "v1", "pods", "a")),
        ("/api/v1/namespaces/a/pods/b/log", ResourcePath("", "v1", "pods", "a", "b", "log")),
        (
            "/apis/apps/v1/namespaces/a/deployments/b",
            ResourcePath("apps", "v1", "deployments", "a", "b"),
        ),
        (
            "/api/v1/nodes/n/proxy/stats/summary",
            ResourcePath("", "v1", "nodes", "", "n", "proxy", "stats/summary"),
        ),
        ("/api/v1/watch/pods", ResourcePath("", "v1", "pods", is_watch=True)),
        (
            "/apis/apps/v1/watch/namespaces/a/deployments/b",
            ResourcePath("apps", "v1", "deployments", "a", "b", is_watch=True),
        ),
        (
            "/api/v1/watch/namespaces/a/pods/b/log",
            ResourcePath("", "v1", "pods", "a", "b", rest="log", is_watch=True),
        ),
        ("/api/v1/watch", ResourcePath("", "v1", "watch")),
        ("/api/v1", None),
        ("/apis/apps/v1", None),
        ("/healthz", None),
    ],
)
def test_path_is_parsed_into_a_resource_reference(path: str, expected: ResourcePath | None) -> None:
    assert parse(path) == expected


def test_method_and_path_determine_the_verb() -> None:
    collection = ResourcePath("", "v1", "pods", "a")
    one = ResourcePath("", "v1", "pods", "a", "b")
    no_query = Query([])
    watch = Query([("watch", "true")])
    assert verb_of("GET", collection, no_query) == "list"
    assert verb_of("GET", collection, watch) == "watch"
    assert verb_of("GET", one, no_query) == "get"
    assert verb_of("DELETE", collection, no_query) == "deletecollection"
    assert verb_of("DELETE", one, no_query) == "delete"
    assert verb_of("TRACE", one, no_query) == ""
    watched = ResourcePath("", "v1", "pods", "a", "b", is_watch=True)
    assert verb_of("GET", watched, no_query) == "watch"
    assert verb_of("DELETE", watched, no_query) == ""


def test_query_parameters_are_parsed_by_type() -> None:
    query = Query([("watch", ""), ("n", "3"), ("c", "a"), ("c", "b"), ("bad", "x")])
    assert query.flag("watch")
    assert not query.flag("absent")
    assert query.optional_flag("absent") is None
    assert query.number("n") == 3
    assert query.all("c") == ["a", "b"]
    for bad in ("x", "1_000", "1.5", "9" * 19, "9" * 5_000, "\u0663"):
        with pytest.raises(BadRequest):
            Query([("bad", bad)]).number("bad")
    for no in ("0", "false", "False"):
        assert not Query([("watch", no)]).flag("watch")
    assert query.flag("bad")


def test_first_supported_accept_type_is_chosen() -> None:
    kubectl = (
        "application/json;as=Table;v=v1;g=meta.k8s.io,"
        "application/json;as=Table;v=v1beta1;g=meta.k8s.io,application/json"
    )
    assert form(kubectl, TABLE) == Form(convert=TABLE, version="v1")
    assert form(kubectl) == Form()
    assert form("") == form("*/*") == Form()
    protobuf = "application/vnd.kubernetes.protobuf"
    assert form(f"{protobuf},application/json", PARTIAL) == Form(protobuf)
    assert form("application/json,*/*;q=0.1") == form("*/*,application/json") == Form()
    assert form(f"{protobuf};as=PartialObjectMetadata;g=meta.k8s.io;v=v1", PARTIAL) == Form(
        protobuf, PARTIAL, "v1"
    )
    assert form("application/json;pretty=1") == Form(is_pretty=True)
    assert form("application/json;stream=watch", streams=True) == Form()
    assert form("application/yaml") == Form("application/yaml")
    assert form("application/json;q=0.5,application/yaml").media_type == "application/yaml"
    discovery = "application/json;g=apidiscovery.k8s.io;v=v2;as=APIGroupDiscoveryList"
    assert form(discovery, AGGREGATED).version == "v2"


def test_not_acceptable_error_lists_the_supported_types() -> None:
    supported = "application/json, application/yaml, application/vnd.kubernetes.protobuf"
    for accept in (
        "text/html",
        "application/vnd.kubernetes.protobuf;as=Table;g=meta.k8s.io;v=v1",
        "application/json;as=Table;g=meta.k8s.io;v=v2",
        "application/json;as=Chair;g=meta.k8s.io;v=v1",
        "application/json;q=0",
        "application/json;stream=video",
    ):
        with pytest.raises(NotAcceptable, match=f"media types are accepted: {supported}$"):
            form(accept, TABLE, PARTIAL)
    with pytest.raises(NotAcceptable, match="json, application/vnd.kubernetes.protobuf$"):
        form("application/yaml", streams=True)
    assert error_form("text/html") == Form()


def test_content_type_defaults_to_json() -> None:
    assert body_type("") == "application/json"
    assert body_type("application/json; charset=utf-8") == "application/json"
    assert body_type("Application/YAML") == "application/yaml"


def test_forbidden_messages_match_kubernetes() -> None:
    error = authz.denial_error(BOB, Access(verb="list", resource="pods", namespace="a"))
    assert error.message == (
        'pods is forbidden: User "bob" cannot list resource "pods" '
        'in API group "" in the namespace "a"'
    )
    one = Access(verb="patch", group="apps", resource="deployments", subresource="scale", name="b")
    assert authz.denial_error(BOB, one).message == (
        'deployments.apps "b" is forbidden: User "bob" cannot patch resource '
        '"deployments/scale" in API group "apps" at the cluster scope'
    )
    path = authz.denial_error(BOB, Access(verb="get", path="/metrics"))
    assert path.message == 'forbidden: User "bob" cannot get path "/metrics"'


@pytest.mark.parametrize(
    ("header", "expected"),
    [
        ("gzip", True),
        ("deflate, gzip;q=0.5", True),
        ("*", True),
        ("gzip;q=0", False),
        ("gzip;q=0, *", False),
        ("*;q=0", False),
        ("br", False),
        ("", False),
        ("gzip;q=x", False),
    ],
)
def test_accept_encoding_decides_on_gzip(header: str, expected: bool) -> None:
    assert accepts_gzip(header) is expected


def test_warning_headers_are_escaped_and_size_limited() -> None:
    headers = list(warning_headers(["a\r\nSet-Cookie: b\0", *["x" * 3_000] * 100]))
    assert headers[0] == ("Warning", '299 - "a\\r\\nSet-Cookie: b\\x00"')
    assert len(headers) < 10
    assert sum(len(value) for _, value in headers) < 5_000


def test_warnings_are_quoted() -> None:
    assert list(warning_headers(['unknown field "a"'])) == [
        ("Warning", '299 - "unknown field \\"a\\""')
    ]
