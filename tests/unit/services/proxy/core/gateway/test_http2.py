"""HTTP/2 header blocks, and the endpoints that a request may go to."""

import msgspec
import pytest

from pybernetes.api.discovery_v1 import EndpointSlice
from pybernetes.formats.http1 import HttpError
from pybernetes.services.proxy.core.gateway import http2
from pybernetes.services.proxy.core.gateway.endpoints import backends_of
from pybernetes.services.proxy.core.gateway.messages import error_response

HEAD = [(b":method", b"GET"), (b":scheme", b"http"), (b":authority", b"shop"), (b":path", b"/")]
LENGTH = (b"content-length", b"3")


@pytest.mark.parametrize(
    ("fields", "forwarded"),
    [
        ([(b"host", b"SHOP"), (b"a", b"1")], [(b"a", b"1")]),
        ([(b"cookie", b"a=1"), (b"cookie", b"b=2")], [(b"cookie", b"a=1; b=2")]),
        ([(b"te", b"trailers"), LENGTH], [LENGTH, (b"te", b"trailers")]),
    ],
)
def test_a_request_is_forwarded_with_one_authority_and_one_cookie(fields, forwarded):
    assert http2.format_request(http2.parse_request(HEAD + fields), b"http") == HEAD + forwarded


def test_a_request_for_two_hosts_is_refused():
    with pytest.raises(HttpError, match="differ") as refused:
        http2.parse_request([*HEAD, (b"host", b"other")])
    statuses = [error_response(refused.value, is_grpc=each)[0].status for each in (False, True)]
    assert statuses == [400, 200]


@pytest.mark.parametrize(("status", "length"), [(b"200", [LENGTH]), (b"204", [])])
def test_a_response_loses_its_hop_by_hop_headers(status, length):
    head = [(b":status", status), (b"a", b"1")]
    response = http2.parse_response([*head, (b"connection", b"close"), LENGTH])
    assert http2.format_response(response) == head + length


@pytest.mark.parametrize(("is_ready", "address"), [(True, "10.0.0.1"), (False, "10.0.0.2")])
def test_terminating_endpoints_are_used_only_without_ready_ones(is_ready, address):
    conditions = {
        "10.0.0.1": {"ready": is_ready},
        "10.0.0.2": {"ready": False, "terminating": True},
    }
    tree = {"endpoints": [{"addresses": [ip], "conditions": x} for ip, x in conditions.items()]}
    trees = [tree | {"addressType": each, "ports": [{"port": 80}]} for each in ("IPv4", "IPv6")]
    assert backends_of(msgspec.convert(trees, list[EndpointSlice]), "") == ((address, 80),)
