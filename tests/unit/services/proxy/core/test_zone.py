"""Cluster DNS responses, checked with an independent parser (dnslib)."""

from ipaddress import IPv6Address
from typing import Any

import dnslib
import msgspec
import pytest
from hypothesis import given, strategies

from pybernetes.api.core_v1 import Service
from pybernetes.api.discovery_v1 import EndpointSlice
from pybernetes.api.meta_v1 import ObjectMeta
from pybernetes.services.proxy.core import answers as answers_module
from pybernetes.services.proxy.core import resolvers, wire
from pybernetes.services.proxy.core.answers import Chase, Forward, chase_response, decide
from pybernetes.services.proxy.core.zone import Zone

PORTS = [{"name": "http", "port": 80}, {"name": "dns", "port": 53, "protocol": "UDP"}]


def service(name: str, **spec: Any) -> Service:
    spec = {"type": "ClusterIP", "clusterIP": "10.96.0.20", "ports": PORTS} | spec
    return msgspec.convert({"metadata": {"name": name, "namespace": "shop"}, "spec": spec}, Service)


def headless(name: str, **spec: Any) -> Service:
    return service(name, clusterIP="None", **spec)


def endpoint_slice(of: str, *endpoints: tuple[str, str | None, bool]) -> EndpointSlice:
    tree = {
        "metadata": {
            "name": f"{of}-a",
            "namespace": "shop",
            "labels": {"kubernetes.io/service-name": of},
        },
        "addressType": "IPv6" if ":" in endpoints[0][0] else "IPv4",
        "endpoints": [
            {"addresses": [address], "conditions": {"ready": ready}}
            | ({"hostname": hostname} if hostname else {})
            for address, hostname, ready in endpoints
        ],
        "ports": [{"name": "http", "port": 8080, "protocol": "TCP"}],
    }
    return msgspec.convert(tree, EndpointSlice)


def zone(*objects: Service | EndpointSlice) -> Zone:
    dns_zone = Zone("cluster.local", "10.96.0.10")
    put(dns_zone, *objects)
    return dns_zone


def put(dns_zone: Zone, *objects: Service | EndpointSlice) -> None:
    slices = [item for item in objects if isinstance(item, EndpointSlice)]
    for item in objects:
        if isinstance(item, Service):
            name = item.metadata.name
            service_slices = tuple(each for each in slices if each.metadata.name == f"{name}-a")
            dns_zone.update([(("shop", name), item, service_slices)])


DATABASE = zone(
    service("web"),
    headless("db"),
    endpoint_slice("db", ("10.244.1.5", "db-0", True), ("10.244.1.6", "db-1", True)),
)


def query(dns_zone: Zone, name: str, qtype: str = "A", *, edns: bool = False) -> dnslib.DNSRecord:
    question = dnslib.DNSRecord.question(name, qtype)
    if edns:
        question.add_ar(dnslib.EDNS0(udp_len=4096))
    verdict = decide(dns_zone, bytes(question.pack()), by_tcp=False, rotation=0)
    assert isinstance(verdict, bytes)
    response = dnslib.DNSRecord.parse(verdict)
    assert response.header.id == question.header.id
    return response


def answers(dns_zone: Zone, name: str, qtype: str = "A") -> list[str]:
    return sorted(str(record.rdata) for record in query(dns_zone, name, qtype).rr)


def negative_rcode(dns_zone: Zone, name: str, qtype: str = "A") -> str:
    response = query(dns_zone, name, qtype)
    assert not response.rr
    assert [record.rtype for record in response.auth] == [dnslib.QTYPE.SOA]
    return str(dnslib.RCODE[response.header.rcode])


@pytest.mark.parametrize("edns", [False, True])
def test_service_name_resolves_to_its_cluster_ip(edns: bool) -> None:
    response = query(DATABASE, "web.shop.svc.cluster.local", edns=edns)
    assert [str(record.rdata) for record in response.rr] == ["10.96.0.20"]
    assert str(response.rr[0].rname) == "web.shop.svc.cluster.local."
    assert response.header.aa
    assert response.header.ra
    assert response.header.rd
    assert len(response.ar) == edns


def test_query_name_case_is_echoed() -> None:
    response = query(DATABASE, "wEb.Shop.SVC.cluster.LOCAL")
    assert response.q.qname.label[0] == b"wEb"
    assert [str(record.rdata) for record in response.rr] == ["10.96.0.20"]


def test_a_named_port_has_an_srv_record_with_its_address() -> None:
    response = query(DATABASE, "_http._tcp.web.shop.svc.cluster.local", "SRV")
    assert str(response.rr[0].rdata) == "0 100 80 web.shop.svc.cluster.local."
    assert str(response.ar[0].rdata) == "10.96.0.20"
    assert answers(DATABASE, "_dns._udp.web.shop.svc.cluster.local", "SRV")


def test_the_name_of_a_service_has_an_srv_record_for_each_port() -> None:
    assert sorted(answers(DATABASE, "web.shop.svc.cluster.local", "SRV")) == [
        "0 50 53 web.shop.svc.cluster.local.",
        "0 50 80 web.shop.svc.cluster.local.",
    ]
    assert sorted(answers(DATABASE, "db.shop.svc.cluster.local", "SRV")) == [
        "0 50 8080 db-0.db.shop.svc.cluster.local.",
        "0 50 8080 db-1.db.shop.svc.cluster.local.",
    ]


def test_headless_service_resolves_to_its_ready_pods() -> None:
    assert answers(DATABASE, "db.shop.svc.cluster.local") == ["10.244.1.5", "10.244.1.6"]
    assert answers(DATABASE, "db-1.db.shop.svc.cluster.local") == ["10.244.1.6"]
    srv = query(DATABASE, "_http._tcp.db.shop.svc.cluster.local", "SRV")
    assert sorted(str(record.rdata) for record in srv.rr) == [
        "0 50 8080 db-0.db.shop.svc.cluster.local.",
        "0 50 8080 db-1.db.shop.svc.cluster.local.",
    ]
    assert len(srv.ar) == 2


def test_a_pod_without_hostname_is_named_by_its_address() -> None:
    dns_zone = zone(headless("db"), endpoint_slice("db", ("10.244.1.5", None, True)))
    assert answers(dns_zone, "10-244-1-5.db.shop.svc.cluster.local") == ["10.244.1.5"]


def test_pods_that_are_not_ready_have_no_name_unless_published() -> None:
    unready = endpoint_slice("db", ("10.244.1.5", "db-0", False))
    assert negative_rcode(zone(headless("db"), unready), "db.shop.svc.cluster.local") == "NXDOMAIN"
    published = zone(headless("db", publishNotReadyAddresses=True), unready)
    assert answers(published, "db-0.db.shop.svc.cluster.local") == ["10.244.1.5"]


def test_a_records_are_returned_round_robin() -> None:
    question = bytes(dnslib.DNSRecord.question("db.shop.svc.cluster.local").pack())
    firsts = set()
    for rotation in range(4):
        verdict = decide(DATABASE, question, by_tcp=False, rotation=rotation)
        assert isinstance(verdict, bytes)
        firsts.add(str(dnslib.DNSRecord.parse(verdict).rr[0].rdata))
    assert firsts == {"10.244.1.5", "10.244.1.6"}


@pytest.mark.parametrize(
    ("name", "qtype"),
    [
        ("web.shop.svc.cluster.local", "AAAA"),
        ("shop.svc.cluster.local", "A"),
        ("svc.cluster.local", "A"),
        ("cluster.local", "A"),
        ("shop.pod.cluster.local", "A"),
        ("20.0.96.10.in-addr.arpa", "TXT"),
        ("_tcp.web.shop.svc.cluster.local", "A"),
        ("10-1-2-3.shop.pod.cluster.local", "AAAA"),
    ],
)
def test_existing_name_without_that_record_type_is_noerror(name: str, qtype: str) -> None:
    assert negative_rcode(DATABASE, name, qtype) == "NOERROR"


@pytest.mark.parametrize(
    "name",
    [
        "nope.shop.svc.cluster.local",
        "web.nowhere.svc.cluster.local",
        "example.com.shop.svc.cluster.local",
        "999-1-2-3.shop.pod.cluster.local",
    ],
)
def test_unknown_name_is_nxdomain(name: str) -> None:
    assert negative_rcode(DATABASE, name) == "NXDOMAIN"


def test_dashed_pod_ip_name_resolves() -> None:
    assert answers(DATABASE, "10-244-3-4.shop.pod.cluster.local") == ["10.244.3.4"]


def test_a_zone_that_knows_the_namespaces_has_names_only_in_those() -> None:
    dns_zone = zone(service("web"))
    dns_zone.update_namespaces({"shop", "empty"}.__contains__)
    assert answers(dns_zone, "10-244-3-4.empty.pod.cluster.local") == ["10.244.3.4"]
    for name in ("10-244-3-4.nowhere.pod", "nowhere.pod", "nowhere.svc"):
        assert negative_rcode(dns_zone, f"{name}.cluster.local") == "NXDOMAIN"
    for name in ("empty.pod", "empty.svc", "pod"):
        assert negative_rcode(dns_zone, f"{name}.cluster.local") == "NOERROR"


def test_service_and_pod_ips_have_ptr_records() -> None:
    assert answers(DATABASE, "20.0.96.10.in-addr.arpa", "PTR") == ["web.shop.svc.cluster.local."]
    names = answers(DATABASE, "6.1.244.10.in-addr.arpa", "PTR")
    assert names == ["db-1.db.shop.svc.cluster.local."]


def test_zone_has_ns_soa_and_version_records() -> None:
    assert answers(DATABASE, "cluster.local", "NS") == ["ns.dns.cluster.local."]
    assert answers(DATABASE, "ns.dns.cluster.local") == ["10.96.0.10"]
    assert answers(DATABASE, "dns-version.cluster.local", "TXT") == ['"1.1.0"']
    assert len(query(DATABASE, "cluster.local", "SOA").rr) == 1


def test_oversized_udp_response_is_truncated_and_complete_over_tcp() -> None:
    endpoints = [(f"10.244.1.{number}", None, True) for number in range(100)]
    dns_zone = zone(headless("db"), endpoint_slice("db", *endpoints))
    for edns, count in ((False, 29), (True, 73)):  # as many as fit into 512 and 1232 bytes
        truncated = query(dns_zone, "db.shop.svc.cluster.local", edns=edns)
        assert (truncated.header.tc, len(truncated.rr)) == (1, count)
    question = bytes(dnslib.DNSRecord.question("db.shop.svc.cluster.local").pack())
    verdict = decide(dns_zone, question, by_tcp=True, rotation=3)
    assert isinstance(verdict, bytes)
    assert len(dnslib.DNSRecord.parse(verdict).rr) == 100


def test_other_names_are_forwarded() -> None:
    for name, qtype in (("example.com", "A"), ("1.1.1.1.in-addr.arpa", "PTR")):
        question = bytes(dnslib.DNSRecord.question(name, qtype).pack())
        assert isinstance(decide(DATABASE, question, by_tcp=False, rotation=0), Forward)


def test_external_name_target_is_resolved_upstream() -> None:
    dns_zone = zone(service("shop", type="ExternalName", externalName="shop.example.com"))
    question = dnslib.DNSRecord.question("shop.shop.svc.cluster.local")
    verdict = decide(dns_zone, bytes(question.pack()), by_tcp=False, rotation=0)
    assert isinstance(verdict, Chase)
    upstream_query = dnslib.DNSRecord.parse(wire.build_query(b"\x12\x34", verdict.target, wire.A))
    assert str(upstream_query.q.qname) == "shop.example.com."
    reply = upstream_query.reply()
    reply.add_answer(*dnslib.RR.fromZone("shop.example.com 60 CNAME cdn.example.com"))
    reply.add_answer(*dnslib.RR.fromZone("cdn.example.com 60 A 192.0.2.7"))
    final = dnslib.DNSRecord.parse(chase_response(verdict, bytes(reply.pack())))
    assert [str(record.rdata) for record in final.rr] == [
        "shop.example.com.",
        "cdn.example.com.",
        "192.0.2.7",
    ]
    assert str(final.rr[2].rname) == "cdn.example.com."


@pytest.mark.parametrize(
    ("header_fields", "code", "is_truncated", "records"),
    [
        ({"rcode": 3}, "NXDOMAIN", 0, 1),
        ({"rcode": 2}, "SERVFAIL", 0, 1),
        ({"tc": 1}, "NOERROR", 1, 1),
    ],
)
def test_external_name_passes_on_the_upstream_rcode_and_tc_flag(
    header_fields: dict[str, int], code: str, is_truncated: int, records: int
) -> None:
    dns_zone = zone(service("shop", type="ExternalName", externalName="shop.example.com"))
    question = dnslib.DNSRecord.question("shop.shop.svc.cluster.local")
    verdict = decide(dns_zone, bytes(question.pack()), by_tcp=False, rotation=0)
    assert isinstance(verdict, Chase)
    reply = dnslib.DNSRecord.parse(wire.build_query(b"\x12\x34", verdict.target, wire.A)).reply()
    for name, value in header_fields.items():
        setattr(reply.header, name, value)
    final = dnslib.DNSRecord.parse(chase_response(verdict, bytes(reply.pack())))
    assert (dnslib.RCODE[final.header.rcode], final.header.tc, len(final.rr)) == (
        code,
        is_truncated,
        records,
    )


def test_external_name_inside_the_cluster_is_resolved_locally() -> None:
    alias = service("www", type="ExternalName", externalName="web.shop.svc.cluster.local")
    dns_zone = zone(service("web"), alias)
    records = answers(dns_zone, "www.shop.svc.cluster.local")
    assert records == ["10.96.0.20", "web.shop.svc.cluster.local."]
    assert answers(dns_zone, "www.shop.svc.cluster.local", "CNAME") == [
        "web.shop.svc.cluster.local."
    ]


def test_external_name_loop_is_servfail() -> None:
    dns_zone = zone(
        service("a", type="ExternalName", externalName="b.shop.svc.cluster.local"),
        service("b", type="ExternalName", externalName="a.shop.svc.cluster.local"),
    )
    response = query(dns_zone, "a.shop.svc.cluster.local")
    assert dnslib.RCODE[response.header.rcode] == "SERVFAIL"


@pytest.mark.parametrize(
    "message",
    [b"", b"\0" * 11, b"\0" * 12, b"\1\2\x81\0" + b"\0" * 20, b"\1\2\0\0\0\1\0\0\0\0\0\0\xc0\x0c"],
)
def test_malformed_query_gets_formerr_or_is_dropped(message: bytes) -> None:
    verdict = decide(DATABASE, message, by_tcp=False, rotation=0)
    assert verdict is None or (isinstance(verdict, bytes) and verdict[3] & 15 == wire.FORMAT_ERROR)


def test_a_truncated_question_never_raises() -> None:
    question = bytes(dnslib.DNSRecord.question("web.shop.svc.cluster.local").pack())
    for length in range(len(question)):
        decide(DATABASE, question[:length], by_tcp=False, rotation=0)


def test_truncated_response_is_malformed() -> None:
    reply = dnslib.DNSRecord.question("a.b").reply()
    reply.add_answer(*dnslib.RR.fromZone("a.b 60 CNAME c.d"))
    packet = bytes(reply.pack())
    assert wire.parse_answers(packet)[0].data == wire.encode_name("c.d")
    for length in range(len(packet)):
        with pytest.raises(wire.Malformed):
            wire.parse_answers(packet[:length])


def test_upstream_servers_exclude_the_cluster_dns_address() -> None:
    servers = ("10.96.0.10", "192.0.2.1", "192.0.2.1", "::1")
    assert resolvers.usable(servers, ["10.96.0.10"]) == ("192.0.2.1", "::1")


def test_pods_of_a_cluster_ip_service_have_hostname_records() -> None:
    dns_zone = zone(service("web"), endpoint_slice("web", ("10.244.1.5", "web-0", True)))
    assert answers(dns_zone, "web.shop.svc.cluster.local") == ["10.96.0.20"]
    assert answers(dns_zone, "web-0.web.shop.svc.cluster.local") == ["10.244.1.5"]
    assert answers(dns_zone, "5.1.244.10.in-addr.arpa", "PTR") == [
        "web-0.web.shop.svc.cluster.local."
    ]


def test_ipv6_endpoints_of_a_headless_service_have_aaaa_and_ptr_records() -> None:
    dns_zone = zone(headless("db"), endpoint_slice("db", ("2001:db8::1", None, True)))
    assert answers(dns_zone, "db.shop.svc.cluster.local", "AAAA") == ["2001:db8::1"]
    assert negative_rcode(dns_zone, "db.shop.svc.cluster.local") == "NOERROR"
    reverse = IPv6Address("2001:db8::1").reverse_pointer
    assert answers(dns_zone, reverse, "PTR") == ["2001-db8--1.db.shop.svc.cluster.local."]


def test_tolerate_unready_annotation_publishes_unready_pods() -> None:
    annotations = {"service.alpha.kubernetes.io/tolerate-unready-endpoints": "true"}
    metadata = ObjectMeta(name="db", namespace="shop", annotations=annotations)
    tolerant = msgspec.structs.replace(headless("db"), metadata=metadata)
    dns_zone = zone(tolerant, endpoint_slice("db", ("10.244.1.5", None, False)))
    assert answers(dns_zone, "db.shop.svc.cluster.local") == ["10.244.1.5"]


def test_deleting_a_service_keeps_the_ptr_records_of_others() -> None:
    pod = ("10.244.1.5", "p", True)
    reverse = "5.1.244.10.in-addr.arpa"
    dns_zone = zone(
        headless("a"), endpoint_slice("a", pod, pod), headless("b"), endpoint_slice("b", pod)
    )
    assert [each[:3] for each in answers(dns_zone, reverse, "PTR")] == ["p.a", "p.b"]
    dns_zone.update([(("shop", "a"), None, ())])
    assert answers(dns_zone, reverse, "PTR") == ["p.b.shop.svc.cluster.local."]
    assert negative_rcode(dns_zone, "a.shop.svc.cluster.local") == "NXDOMAIN"
    dns_zone.update([(("shop", "b"), None, ())])
    assert negative_rcode(dns_zone, "shop.svc.cluster.local") == "NXDOMAIN"
    question = bytes(dnslib.DNSRecord.question(reverse, "PTR").pack())
    assert isinstance(decide(dns_zone, question, by_tcp=False, rotation=0), Forward)


def test_an_update_rebuilds_only_its_own_service() -> None:
    dns_zone = zone(service("web"), service("other", clusterIP="10.96.0.21"))
    other = wire.encode_name("other.shop.svc.cluster.local")
    before = dns_zone.lookup(other)
    assert answers(dns_zone, "web.shop.svc.cluster.local") == ["10.96.0.20"]
    put(dns_zone, service("web", clusterIP="10.96.0.22"))
    assert dns_zone.responses == {}
    assert answers(dns_zone, "web.shop.svc.cluster.local") == ["10.96.0.22"]
    assert dns_zone.lookup(other) is before


def test_cache_is_bounded_and_excludes_round_robin_responses(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(answers_module, "RESPONSES_MAX", 3)
    dns_zone = zone(
        headless("db"), endpoint_slice("db", ("10.244.1.5", None, True), ("10.244.1.6", None, True))
    )
    query(dns_zone, "db.shop.svc.cluster.local")
    assert dns_zone.responses == {}
    for number in range(5):
        query(dns_zone, f"n{number}.cluster.local")
    assert len(dns_zone.responses) == 2


def test_overlong_name_drops_only_its_own_record() -> None:
    dns_zone = zone(
        service("web", ports=[{"name": "p" * 63, "port": 81}, *PORTS]),
        service("far", type="ExternalName", externalName="x" * 64 + ".example.com"),
    )
    assert answers(dns_zone, "_http._tcp.web.shop.svc.cluster.local", "SRV")
    assert negative_rcode(dns_zone, "far.shop.svc.cluster.local") == "NXDOMAIN"


@pytest.mark.core
def test_response_never_exceeds_the_tcp_message_size_limit() -> None:
    endpoints = [(f"10.244.{number >> 8}.{number & 255}", None, True) for number in range(4200)]
    question = bytes(dnslib.DNSRecord.question("db.shop.svc.cluster.local").pack())
    verdict = decide(
        zone(headless("db"), endpoint_slice("db", *endpoints)), question, by_tcp=True, rotation=0
    )
    assert isinstance(verdict, bytes)
    assert wire.TCP_BYTES_MAX - 16 < len(verdict) <= wire.TCP_BYTES_MAX
    assert wire.parse_header(verdict).is_truncated


def test_edns_echoes_the_do_bit_and_refuses_other_versions() -> None:
    for version, upper_code, count in ((0, 0, 1), (1, 1, 0)):
        question = dnslib.DNSRecord.question("web.shop.svc.cluster.local")
        question.add_ar(dnslib.EDNS0(udp_len=4096, version=version, flags="do"))
        verdict = decide(DATABASE, bytes(question.pack()), by_tcp=False, rotation=0)
        response = dnslib.DNSRecord.parse(verdict)
        (opt,) = response.ar
        assert (opt.edns_rcode, opt.edns_ver, opt.edns_do) == (upper_code, 0, 1)
        assert len(response.rr) == count


def test_zone_transfers_are_refused() -> None:
    assert query(DATABASE, "cluster.local", "AXFR").header.rcode == wire.REFUSED


def test_compressed_names_in_external_name_upstream_records_are_expanded() -> None:
    dns_zone = zone(service("mail", type="ExternalName", externalName="example.com"))
    question = dnslib.DNSRecord.question("mail.shop.svc.cluster.local", "MX")
    verdict = decide(dns_zone, bytes(question.pack()), by_tcp=False, rotation=0)
    assert isinstance(verdict, Chase)
    reply = dnslib.DNSRecord.question("example.com", "MX").reply()
    reply.add_answer(*dnslib.RR.fromZone("example.com 60 MX 10 mx.example.com"))
    final = dnslib.DNSRecord.parse(chase_response(verdict, bytes(reply.pack())))
    assert str(final.rr[1].rdata) == "10 mx.example.com."


@pytest.mark.core
@given(strategies.dictionaries(strategies.integers(0, 60), strategies.integers(0, 255), max_size=4))
def test_corrupt_query_never_raises(damage: dict[int, int]) -> None:
    for name in ("10-1-2-3.shop.pod.cluster.local", "20.0.96.10.in-addr.arpa"):
        question = dnslib.DNSRecord.question(name)
        question.add_ar(dnslib.EDNS0(udp_len=4096))
        message = bytes(damage.get(offset, byte) for offset, byte in enumerate(question.pack()))
        verdict = decide(DATABASE, message, by_tcp=False, rotation=0)
        assert not isinstance(verdict, bytes) or wire.responds_to(message, verdict)


def test_endpoint_cannot_override_the_ptr_record_of_a_cluster_ip() -> None:
    dns_zone = zone(
        service("web"), headless("db"), endpoint_slice("db", ("10.96.0.20", None, True))
    )
    assert answers(dns_zone, "20.0.96.10.in-addr.arpa", "PTR") == ["web.shop.svc.cluster.local."]


def test_node_names_without_dots_resolve_while_their_nodes_exist() -> None:
    dns_zone = zone(service("web"))

    def verdict(name: str) -> object:
        query = bytes(dnslib.DNSRecord.question(name).pack())
        return decide(dns_zone, query, by_tcp=False, rotation=0)

    dns_zone.update_nodes({"node-1": "10.244.1.1", "example.com": "10.244.2.1"})
    response = dnslib.DNSRecord.parse(verdict("Node-1"))
    assert [str(each.rdata) for each in response.rr] == ["10.244.1.1"]
    assert isinstance(verdict("example.com"), Forward)
    dns_zone.update_nodes({})
    assert isinstance(verdict("Node-1"), Forward)


def test_a_dual_stack_service_has_only_its_routed_address() -> None:
    dns_zone = zone(service("db", clusterIP="fd00::1", clusterIPs=["fd00::1", "10.96.0.20"]))
    assert answers(dns_zone, "db.shop.svc.cluster.local") == ["10.96.0.20"]
    assert negative_rcode(dns_zone, "db.shop.svc.cluster.local", "AAAA") == "NOERROR"


def test_every_record_of_a_zone_has_its_ttl_and_so_has_a_missing_name() -> None:
    dns_zone = Zone("cluster.local", "10.96.0.10", ttl_s=30)
    put(dns_zone, service("web"), headless("db"), endpoint_slice("db", ("10.244.1.5", "a", True)))
    responses = [
        query(dns_zone, "web.shop.svc.cluster.local"),
        query(dns_zone, "db.shop.svc.cluster.local", "SRV"),
        query(dns_zone, "5.1.244.10.in-addr.arpa", "PTR"),
        query(dns_zone, "10-244-1-5.shop.pod.cluster.local"),
    ]
    for response in responses:
        assert {record.ttl for record in (*response.rr, *response.ar)} == {30}
    (soa,) = query(dns_zone, "missing.shop.svc.cluster.local").auth
    assert (soa.ttl, soa.rdata.times[-1]) == (30, 30)
