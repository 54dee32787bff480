"""Cluster DNS resolves the gateways' hosts under .localhost."""

import dnslib
import msgspec

from pybernetes.api.core_v1 import Service
from pybernetes.contracts.ingress_ports import CONTROLLER_NAME, LOCALHOST_HOSTS, LOCALHOST_PORTS
from pybernetes.machinery import well_known
from pybernetes.services.proxy.core.answers import decide
from pybernetes.services.proxy.core.policy.model import gateway_fronts
from pybernetes.services.proxy.core.table import Front
from pybernetes.services.proxy.core.zone import Zone


def gateway(number: int, hosts: str, proxy: str = CONTROLLER_NAME) -> Service:
    """Return a Service; a lower number is older."""
    metadata = {
        "creationTimestamp": f"2026-01-01T00:00:0{number}Z",
        "labels": {well_known.PROXY_NAME: proxy},
        "annotations": {LOCALHOST_HOSTS: hosts, LOCALHOST_PORTS: "80=8080,81=99999"},
    }
    spec = {"clusterIP": f"10.96.1.{number}", "ports": [{"port": 80}]}
    return msgspec.convert({"metadata": metadata, "spec": spec}, Service)


def zone_of(services: dict[str, Service]) -> Zone:
    zone = Zone("cluster.local", "10.96.0.10")
    zone.update(((namespace, "gateway"), each, ()) for namespace, each in services.items())
    return zone


def resolve(zone: Zone, name: str, qtype: str = "A") -> list[str] | None:
    """Return the addresses, or None if the query is forwarded."""
    query = bytes(dnslib.DNSRecord.question(name, qtype).pack())
    verdict = decide(zone, query, by_tcp=False, rotation=0)
    if not isinstance(verdict, bytes):
        return None
    response = dnslib.DNSRecord.parse(verdict)
    assert response.header.rcode == dnslib.RCODE.NOERROR
    return [str(each.rdata) for each in response.rr]


def test_only_a_gateways_hosts_under_localhost_resolve() -> None:
    zone = zone_of(
        {
            "a": gateway(1, "*.apps.localhost,example.com,localhost.example"),
            "b": gateway(2, "auth.apps.localhost"),
            "c": gateway(3, "other.localhost", proxy="other"),
        }
    )
    assert resolve(zone, "Auth.apps.localhost") == ["10.96.1.2"]
    assert resolve(zone, "auth.apps.localhost", "AAAA") == []
    assert resolve(zone, "a.apps.localhost") == resolve(zone, "a.b.apps.localhost") == ["10.96.1.1"]
    for name in ("apps.localhost", "other.localhost", "localhost", "example.com", "."):
        assert resolve(zone, name) is None, name


def test_a_shared_host_belongs_to_the_ingress_controller_then_to_the_oldest_gateway() -> None:
    numbers = {"kube-system": 3, "old": 1, "new": 2}
    zone = zone_of({namespace: gateway(n, "a.localhost") for namespace, n in numbers.items()})
    for namespace, number in numbers.items():
        assert resolve(zone, "a.localhost") == [f"10.96.1.{number}"]
        zone.update([((namespace, "gateway"), None, ())])
    assert resolve(zone, "a.localhost") is None


def test_network_policies_treat_the_localhost_ports_as_the_gateways() -> None:
    fronts = gateway_fronts(gateway(1, "a.localhost"))
    assert fronts == (Front("10.96.1.1", 80), Front("10.96.1.1", 8080))
