"""Which rules of iptables count as a kill switch, and what pods get for them."""

from ipaddress import IPv4Network

import pytest

from pybernetes.services.proxy.core import nft
from pybernetes.services.proxy.core.openings import (
    Chain,
    Rule,
    iptables_changes,
    manual_rules,
    nftables_changes,
    required_openings,
)

PODS = IPv4Network("10.244.0.0/16")
OPENINGS = required_openings(PODS, [], "pyb0")
WG_QUICK = "! -o wg0 -m mark ! --mark 0xca6c -m addrtype ! --dst-type LOCAL -j REJECT"


def egress(rules: str) -> str:
    """Return the interface and target of each rule for egress, in order of evaluation."""
    listing = [x if x.startswith("-P") else f"-A {x}" for x in rules.split("; ")]
    commands = map(str.split, reversed(iptables_changes(listing, "FORWARD", PODS, OPENINGS)))
    limits = (x for x in commands if "-o" in x and "pyb0" not in x)
    return " ".join(f"{x[x.index('-o') + 1]}:{x[-1]}" for x in limits).replace("pyb+", "others")


@pytest.mark.parametrize(
    ("rules", "expected"),
    [
        ("OUTPUT -o eth0 -j DROP", "eth0:DROP"),
        ('OUTPUT -o eth0 -m comment --comment "a -j LOG b" -j DROP', "eth0:DROP"),
        ("OUTPUT -o eth0 -m conntrack --ctstate NEW -j REJECT --reject-with x", "eth0:DROP"),
        ("OUTPUT -o eth1 -j ACCEPT; OUTPUT -o eth+ -j DROP", "eth1:ACCEPT eth+:DROP"),
        ("OUTPUT -j ufw; ufw -j user; user -o eth0 -j DROP", "eth0:DROP"),
        ("OUTPUT -o eth0 -g vpn; vpn -d 192.0.2.1/32 -j RETURN; vpn -j DROP", "eth0:DROP"),
        (f"OUTPUT {WG_QUICK}", "wg0:ACCEPT others:DROP"),
        (f"OUTPUT -j vpn; vpn {WG_QUICK}", "wg0:ACCEPT others:DROP"),
        ("OUTPUT -j a; OUTPUT -j b; a -o tun+ -j ACCEPT; b -j REJECT", "tun+:ACCEPT others:DROP"),
        ("-P OUTPUT DROP; OUTPUT -j ufw; ufw -o tun0 -j ACCEPT", "tun0:ACCEPT others:DROP"),
        ("-P OUTPUT DROP; OUTPUT -m conntrack ! --ctstate NEW -j ACCEPT", "others:DROP"),
        ("OUTPUT -o lo -j ACCEPT; OUTPUT -j LOG; OUTPUT -j DROP", "others:DROP"),
        ("OUTPUT -d 192.0.2.1/32 -o eth0 -j DROP", ""),
        ("OUTPUT -m conntrack --ctstate INVALID -j DROP", ""),
        ("OUTPUT -p tcp -m tcp --dport 25 -j mail; mail -j DROP", ""),
        ("OUTPUT -j user; user -m owner ! --uid-owner 7 -j RETURN; user -j DROP", ""),
        ("OUTPUT -j vpn; unused -j DROP; FORWARD -o eth0 -j DROP", ""),
    ],
)
def test_pods_may_use_the_interfaces_that_the_host_may(rules: str, expected: str) -> None:
    assert egress(rules) == expected


def test_the_rule_for_reaching_pods_moves_above_a_jump_to_a_kill_switch() -> None:
    vpn = ["-A OUTPUT -j vpn", "-A vpn -j DROP"]
    inserts = iptables_changes(vpn, "OUTPUT", PODS, OPENINGS)
    assert len(inserts) == 2, "one for pods, and one for released SYNs"
    ours = [insert.replace("-I OUTPUT 1", "-A OUTPUT") for insert in reversed(inserts)]
    assert iptables_changes([*ours, *vpn], "OUTPUT", PODS, OPENINGS) == []
    assert set(inserts) <= set(iptables_changes([*vpn, *ours], "OUTPUT", PODS, OPENINGS))


@pytest.mark.parametrize("has_catch_all", [False, True])
def test_an_nftables_chain_gets_its_rules_once_and_before_its_catch_all(has_catch_all) -> None:
    rules = (Rule(b"last", nft.verdict(nft.DROP), b""),) * has_catch_all
    chain = Chain(nft.INET, "firewall", "forward", nft.FORWARD, not has_catch_all, rules)
    messages = nftables_changes(chain, PODS, OPENINGS)
    places = [content.get(6) or bool(flags & nft.APPEND) for _, flags, content in messages]
    assert places == [False, *[b"last" if has_catch_all else True] * 2]
    ours = tuple(Rule(b"ours", content[4], content[7]) for _, _, content in messages)
    opened = chain._replace(rules=ours + rules)
    assert nftables_changes(opened, PODS, OPENINGS) == []
    assert [kind for kind, _, _ in nftables_changes(opened, PODS, [])] == [nft.DELETE_RULE] * 3
    assert [*manual_rules([chain], "pyb0")] == [
        f'insert rule inet firewall forward {key} "pyb0" accept' for key in ("iifname", "oifname")
    ]
