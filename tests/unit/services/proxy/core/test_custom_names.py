"""Responses under the rules of a CoreDNS ConfigMap."""

import dnslib
import pytest
from hypothesis import given, strategies

from pybernetes.formats import coredns
from pybernetes.services.proxy.core import wire
from pybernetes.services.proxy.core.answers import Chase, Forward, Verdict, chase_response, decide
from pybernetes.services.proxy.core.custom_names import CustomNames, forwarding_of
from pybernetes.services.proxy.core.zone import Zone

from .test_zone import answers, query, service, zone

WEB = "web.shop.svc.cluster.local"


def customized(override: str = "", server: str = "") -> Zone:
    settings = coredns.parse({"a.override": override, "b.server": server})
    assert settings.warnings == []
    dns_zone = zone(service("web"), service("db", type="ExternalName", externalName="db.example"))
    dns_zone.update_rules(CustomNames(settings.blocks).target_of)
    return dns_zone


def verdict_of(dns_zone: Zone, name: bytes) -> Verdict:
    return decide(dns_zone, wire.build_query(b"id", name, wire.A), by_tcp=False, rotation=0)


@pytest.mark.parametrize(
    "rule",
    [
        f"name web.example {WEB}",
        "name suffix .example .shop.svc.cluster.local",
        f"continue name suffix example test\nrewrite name web.test {WEB}\nrewrite name {WEB} no",
        r"stop name regex (.*)\.(x)?example {1}{2}.shop.svc.cluster.local answer auto",
    ],
)
def test_a_rewritten_name_gets_the_records_under_its_own_name(rule: str) -> None:
    dns_zone = customized(f"rewrite {rule}")
    (record,) = query(dns_zone, "Web.Example").rr
    assert (str(record.rname), str(record.rdata)) == ("Web.Example.", "10.96.0.20")
    assert isinstance(verdict_of(dns_zone, wire.encode_name("example.org")), Forward)
    dns_zone.update_rules(None)
    assert dns_zone.responses == {}


def test_a_rewrite_to_an_external_name_is_resolved_upstream() -> None:
    verdict = verdict_of(customized("rewrite name a.test b.test"), wire.encode_name("a.test"))
    assert isinstance(verdict, Chase)
    reply = dnslib.DNSRecord.question("b.test").reply()
    reply.add_answer(*dnslib.RR.fromZone("b.test 60 CNAME c.test\nc.test 60 A 192.0.2.7"))
    response = dnslib.DNSRecord.parse(chase_response(verdict, bytes(reply.pack())))
    assert [str(each.rname) for each in response.rr] == ["a.test.", "c.test."]


def test_only_the_longest_zone_applies_and_the_cluster_keeps_resolving() -> None:
    dns_zone = customized(
        "hosts {\n192.0.2.1 db.example a.test b.test host.docker.internal\n}\nforward . 192.0.2.9",
        "test { hosts { 192.0.2.2 a.test } }",
    )
    dns_zone.update_nodes({}, "10.244.1.1")
    assert answers(dns_zone, "a.test") == ["192.0.2.2"]
    assert isinstance(verdict_of(dns_zone, wire.encode_name("b.test")), Forward)
    assert answers(dns_zone, WEB) == ["10.96.0.20"]
    assert answers(dns_zone, "db.shop.svc.cluster.local") == ["192.0.2.1", "db.example."]
    assert answers(dns_zone, "host.docker.internal") == ["192.0.2.1"]


def test_forwards_are_limited_to_their_zone_and_never_lead_to_cluster_dns() -> None:
    text = """
        a.test { forward . 192.0.2.1 dns://192.0.2.2:54 }
        b.test { forward x.b.test /etc/resolv.conf
                 forward other.test 192.0.2.3 }
        c.test { forward . 127.0.0.1 }
        d.test { forward . 10.96.0.10 }
    """
    assert forwarding_of(coredns.parse({"a.server": text}).blocks, ("10.96.0.10", 53)) == {
        wire.encode_name("a.test"): (("192.0.2.1", 53), ("192.0.2.2", 54)),
        wire.encode_name("x.b.test"): (),
    }


def test_a_rewrite_to_an_invalid_name_fails_only_that_query() -> None:
    dns_zone = customized("rewrite continue name substring a. a.a.\n" * coredns.PLUGINS_MAX)
    assert query(dns_zone, "a.test").header.rcode == dnslib.RCODE.SERVFAIL
    assert answers(dns_zone, WEB) == ["10.96.0.20"]


@pytest.mark.core
@given(strategies.lists(strategies.binary(min_size=1, max_size=63), max_size=3))
def test_any_name_gets_a_verdict(labels: list[bytes]) -> None:
    name = b"".join(bytes([len(each)]) + each for each in labels) + b"\0"
    assert verdict_of(customized("rewrite name regex (.?)(.*) {2}.{1}"), name) is not None
