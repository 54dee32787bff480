"""Upstream DNS servers for external names, as configured in the kube-dns ConfigMap."""

import re

import pytest

from pybernetes.services.proxy.core import wire
from pybernetes.services.proxy.core.resolvers import Forwarding, servers_for
from pybernetes.services.proxy.core.stub_domains import parse


def parsed(**data: str) -> Forwarding:
    return parse(data, "cluster.local", ("10.96.0.10", 53))


def test_longest_stub_domain_wins_and_other_names_go_upstream() -> None:
    forwarding = parsed(
        stubDomains='{"corp": ["192.0.2.1"], "Lab.corp.": ["192.0.2.2:8600", "[2001:db8::1]:54"]}',
        upstreamNameservers='["2001:db8::2"]',
    )
    names = ("corp", "a.corp", "a.lab.corp", "alab.corp", "notcorp")
    assert [servers_for(forwarding, wire.encode_name(name)) for name in names] == [
        (("192.0.2.1", 53),),
        (("192.0.2.1", 53),),
        (("192.0.2.2", 8600), ("2001:db8::1", 54)),
        (("192.0.2.1", 53),),
        (("2001:db8::2", 53),),
    ]


def test_empty_config_falls_back_to_the_host_resolver() -> None:
    assert parsed() == parsed(stubDomains="\n", upstreamNameservers="[]") == {}
    assert servers_for({}, wire.encode_name("example.com")) == ()


@pytest.mark.parametrize(
    ("key", "text", "message"),
    [
        ("federations", "{}", "federations: unknown key"),
        ("stubDomains", "corp: 192.0.2.1", "stubDomains: JSON is malformed"),
        ("stubDomains", '{"corp": "192.0.2.1"}', "stubDomains: Expected `array`, got `str`"),
        ("stubDomains", '{"a b": ["192.0.2.1"]}', "stubDomains[a b]: a lowercase RFC 1123"),
        ("stubDomains", f'{{"{"a" * 64}": ["192.0.2.1"]}}', "not a domain name"),
        ("stubDomains", '{"x.cluster.local": ["192.0.2.1"]}', "outside the cluster domain"),
        ("stubDomains", '{"corp": []}', "stubDomains[corp]: must have 1 to 3 servers"),
        ("stubDomains", '{"corp": ["ns.corp"]}', "'ns.corp' is not an IP address"),
        ("upstreamNameservers", '["::1", "::2", "::3", "::4"]', "must have 1 to 3 servers"),
        ("upstreamNameservers", '["192.0.2.1:65536"]', "cannot be the address of a server"),
        ("upstreamNameservers", '["0.0.0.0"]', "cannot be the address of a server"),
        ("upstreamNameservers", '["10.96.0.10:53"]', "10.96.0.10 is cluster DNS itself"),
    ],
)
def test_invalid_config_is_rejected_with_the_cause(key: str, text: str, message: str) -> None:
    with pytest.raises(ValueError, match=re.escape(message)):
        parsed(**{key: text})
