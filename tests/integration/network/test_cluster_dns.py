"""Cluster DNS in a real cluster: its ConfigMaps, and parity with CoreDNS."""

import json
import signal
import subprocess
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from ipaddress import ip_address
from pathlib import Path
from typing import Any

import dnslib
import pytest
from dnslib.server import DNSLogger, DNSServer

from tests.support.local_cluster import LocalCluster, run, running
from tests.support.own_network import own_network
from tests.support.waiting import until

pytestmark = [pytest.mark.needs("root", "ip", "kubectl"), pytest.mark.timeout(300)]

STUB, UPSTREAM, LOOP, COREDNS = (f"127.0.0.{number}" for number in range(2, 6))
COREFILE = """.:53 {{
  bind {address}
  kubernetes cluster.local in-addr.arpa ip6.arpa {{
    kubeconfig {spec.kubeconfig} {spec.context}
    pods insecure
    ttl 30
  }}
  {override}
}}
{servers}
"""
OVERRIDE = r"""
rewrite name Exact.Example. web.default.svc.cluster.local
rewrite name suffix .new.example .default.svc.cluster.local answer auto
rewrite name prefix sub.a sub.b answer auto
rewrite name substring .dev. .default.svc. answer auto
rewrite stop {
  name regex ^([a-z]+)-(default)\.example\.$ {1}.{2}.svc.cluster.local  # a comment
  answer name (.*)\.(.*)\.svc\.cluster\.local {1}-{2}.example
}
hosts {
  192.0.2.1 one.example "both.example" sub.b.example
  2001:db8::99 both.example
  fallthrough
}
"""
SERVERS = """
first.example:53, second.example {
  BIND
  errors
  hosts {
    192.0.2.2 first.example a.second.example one.example
  }
}
"""
REWRITTEN = ("exact", "db.new", "named.db.new", "nope.new", "web-default", "no-default")
HOSTS_NAMES = ("sub.a", "one", "both", "first", "a.second")
PORTS = [{"name": "http", "port": 80}, {"name": "dns", "port": 53, "protocol": "UDP"}]


class Resolver:
    """A DNS resolver that responds with its own address or forwards to another server."""

    def __init__(self, address: str, forward_to: str = "") -> None:
        self.address = address
        self.forward_to = forward_to

    def resolve(self, query: dnslib.DNSRecord, handler: object) -> dnslib.DNSRecord:
        if self.forward_to:
            return dnslib.DNSRecord.parse(query.send(self.forward_to, timeout=60))
        reply = query.reply()
        reply.add_answer(dnslib.RR(query.q.qname, rdata=dnslib.A(self.address)))
        return reply


@contextmanager
def serving(resolver: Resolver, port: int = 53, *, tcp: bool = False) -> Iterator[None]:
    server = DNSServer(resolver, resolver.address, port, tcp, DNSLogger(logf=lambda _: None))
    server.start_thread()
    try:
        yield
    finally:
        server.stop()
        server.server.server_close()


@pytest.fixture(scope="module")
def dns_cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[LocalCluster]:
    with own_network():
        run("ip", "link", "set", "lo", "up")
        with running(LocalCluster(tmp_path_factory.mktemp("dns"), runtime="fake")) as cluster:
            yield cluster


def lookup(server: str, name: str, qtype: str = "A", *, tcp: bool = False) -> dnslib.DNSRecord:
    query = dnslib.DNSRecord.question(name, qtype)
    return dnslib.DNSRecord.parse(query.send(server, tcp=tcp, timeout=10))


def apply(cluster: LocalCluster, *objects: dict[str, Any]) -> None:
    items = [{"apiVersion": "v1", **each} for each in objects]
    manifest = json.dumps({"apiVersion": "v1", "kind": "List", "items": items})
    cluster.kubectl("apply", "-f", "-", stdin=manifest)


def config_map(name: str, data: dict[str, str]) -> dict[str, Any]:
    metadata = {"name": name, "namespace": "kube-system"}
    return {"apiVersion": "v1", "kind": "ConfigMap", "metadata": metadata, "data": data}


def test_configmap_sets_stub_domains_and_invalid_content_is_ignored(
    dns_cluster: LocalCluster,
) -> None:
    cluster = dns_cluster
    cluster_dns = dns_cluster.spec.dns_address

    def configure(stubs: object, *more: dict[str, Any]) -> None:
        data = {"stubDomains": json.dumps(stubs), "upstreamNameservers": f'["{UPSTREAM}"]'}
        apply(cluster, *more, config_map("kube-dns", data))

    def resolve_last(name: str, *, tcp: bool = False) -> list[str]:
        return [str(each.rdata) for each in lookup(cluster_dns, name, tcp=tcp).rr][-1:]

    def warning(reason: str) -> str:
        events = ("get", "events", "-n=kube-system", f"--field-selector=reason={reason}")
        until(lambda: cluster.kubectl(*events, "-o=name"))
        return cluster.kubectl(*events, "-o=jsonpath={.items[0].message}")

    with ExitStack() as stack:
        stack.enter_context(serving(Resolver(STUB), 8600))
        stack.enter_context(serving(Resolver(STUB), 8600, tcp=True))
        stack.enter_context(serving(Resolver(UPSTREAM)))
        stack.enter_context(serving(Resolver(LOOP, forward_to=cluster_dns)))
        alias = {"type": "ExternalName", "externalName": "db.corp"}
        service = {"kind": "Service", "metadata": {"name": "alias"}, "spec": alias}
        configure({"corp": ["127.0.0.9", f"{STUB}:8600"], "loop": [LOOP]}, service)
        until(
            lambda: resolve_last("alias.default.svc.cluster.local") == [STUB], ignoring=(OSError,)
        )
        assert resolve_last("db.corp") == resolve_last("db.corp", tcp=True) == [STUB]
        assert resolve_last("example.org") == [UPSTREAM]
        assert warning("DNSForwardingLoop") == (
            f"{LOOP} port 53 forwards queries for loop back to cluster DNS"
        )
        assert dnslib.RCODE[lookup(cluster_dns, "a.loop").header.rcode] == "SERVFAIL"

        configure({"corp": ["nowhere"]})
        assert "stubDomains[corp]: 'nowhere' is not an IP address" in warning("InvalidDNSConfig")
        assert resolve_last("db.corp") == [STUB]
        cluster.kill("proxy", signal.SIGKILL)
        until(lambda: resolve_last("db.corp", tcp=True) == [STUB], ignoring=(OSError,))

        cluster.kubectl("delete", "configmap/kube-dns", "-n=kube-system")
        until(lambda: not (cluster.data_dir / "proxy" / "dns.json").exists())
        # this network namespace cannot reach the host's DNS servers
        assert resolve_last("db.corp") == []


@pytest.mark.parametrize("name", ["coredns-custom", "coredns"])
def test_a_corefile_applies_at_once_and_survives_a_bad_edit_and_a_restart(
    dns_cluster: LocalCluster, name: str
) -> None:
    cluster = dns_cluster
    cluster_dns = dns_cluster.spec.dns_address

    def configure(text: str) -> str:
        command = ("kubectl", f"--kubeconfig={cluster.spec.kubeconfig}", "apply", "-f", "-")
        manifest = json.dumps(config_map(name, {"Corefile": text}))
        return subprocess.run(
            command, input=manifest, capture_output=True, text=True, check=True
        ).stderr

    def records() -> list[tuple[str, str]]:
        responses = (lookup(cluster_dns, f"{each}.test", tcp=True) for each in ("dns", "db"))
        return [(str(each.rname), str(each.rdata)) for found in responses for each in found.rr]

    expected = [("dns.test.", cluster_dns), ("db.test.", STUB)]
    corefile = f"""test {{
        log
        rewrite name dns.test kube-dns.kube-system.svc.cluster.local
        rewrite name suffix .test .corp
        forward . {STUB}:8600
    }}"""
    with serving(Resolver(STUB), 8600, tcp=True):
        assert "Warning: data[Corefile]: line 2: 'log' is ignored" in configure(corefile)
        until(records, expected, ignoring=(OSError,))
        assert "Warning: data[Corefile]: line 1: the { is not closed" in configure("test {")
        selector = f"--field-selector=reason=InvalidDNSConfig,involvedObject.name={name}"
        until(lambda: cluster.kubectl("get", "events", "-n=kube-system", selector, "-o=name"))
        assert records() == expected
        if name == "coredns-custom":
            cluster.kill("proxy", signal.SIGKILL)
            until(records, expected, ignoring=(OSError,))
        cluster.kubectl("delete", "configmap", name, "-n=kube-system")
        until(records, [])


def test_kube_dns_resolves_to_the_dns_server(dns_cluster: LocalCluster) -> None:
    address = dns_cluster.spec.dns_address
    name = "kube-dns.kube-system.svc.cluster.local"
    until(
        lambda: [str(each.rdata) for each in lookup(address, name).rr] == [address],
        ignoring=(OSError,),
    )


def service_with(name: str, addresses: list[str], **spec: Any) -> list[dict[str, Any]]:
    """Return an EndpointSlice and its Service.

    The first endpoint has a hostname, the second is not ready.
    """
    endpoints: list[dict[str, Any]] = [{"addresses": [each]} for each in addresses]
    endpoints[0]["hostname"] = "named"
    endpoints[1] |= {"hostname": "unready", "conditions": {"ready": False}}
    spec = {"ports": PORTS, **spec}
    endpoint_slice = {
        **{"apiVersion": "discovery.k8s.io/v1", "kind": "EndpointSlice"},
        "metadata": {"name": name, "labels": {"kubernetes.io/service-name": name}},
        "addressType": f"IPv{ip_address(addresses[0]).version}",
        "endpoints": endpoints,
        "ports": spec["ports"],
    }
    return [endpoint_slice, {"kind": "Service", "metadata": {"name": name}, "spec": spec}]


def is_from_hosts(response: dnslib.DNSRecord) -> bool:
    """Such responses differ in the TTL and the SOA record."""
    return str(response.q.qname).removesuffix(".example.") in HOSTS_NAMES


def content(response: dnslib.DNSRecord) -> object:
    """Return the comparable parts of a response, ignoring record order and which records survive
    truncation.
    """
    if response.header.tc:
        return "truncated", bool(response.rr)
    if is_from_hosts(response):
        return [(str(each.rname), str(each.rdata)) for each in response.rr], response.header.rcode
    records = sorted(each.toZone().lower() for each in response.rr)
    return response.header.rcode, response.header.aa, records, [a.rtype for a in response.auth]


@pytest.mark.needs("coredns")
def test_responses_match_coredns(dns_cluster: LocalCluster, tmp_path: Path) -> None:
    cluster = dns_cluster
    cluster_dns = dns_cluster.spec.dns_address
    pods = {
        name: [f"198.18.{index}.{number}" for number in range(1, 100 if name == "large" else 4)]
        for index, name in enumerate(("web", "db", "portless", "large"))
    } | {"six": ["2001:db8::1", "2001:db8::2", "2001:db8::3"]}
    specs: dict[str, dict[str, Any]] = {"web": {}, "portless": {"clusterIP": "None", "ports": []}}
    empty = {"kind": "Service", "metadata": {"name": "empty"}, "spec": {"clusterIP": "None"}}
    objects = [
        each
        for name, addresses in pods.items()
        for each in service_with(name, addresses, **specs.get(name, {"clusterIP": "None"}))
    ]
    custom_data = {"a.override": OVERRIDE, "b.server": SERVERS}
    apply(cluster, config_map("coredns-custom", custom_data), empty, *objects)
    cluster_ip = cluster.kubectl("get", "service/web", "-o=jsonpath={.spec.clusterIP}")
    prefixes = ("", "named.", "unready.", "198-18-1-3.", "2001-db8--3.", "_http._tcp.", "_x._udp.")
    names = [f"{p}{name}.default.svc" for name in (*pods, "empty", "nope") for p in prefixes]
    names += ["NaMeD.DB.Default.SVC", "default.svc", "nope.svc", "svc", "pod", "default.pod"]
    queries = [(f"{n}.cluster.local", qtype) for n in names for qtype in ("A", "AAAA", "SRV", "MX")]
    queries += [(f"{n}.default.pod.cluster.local", "A") for n in ("1-2-3-4", "1-2-3", "1--2")]
    addresses = [cluster_ip, *(each[index] for each in pods.values() for index in (0, 2))]
    queries += [(ip_address(each).reverse_pointer, "PTR") for each in addresses]
    custom = [*(f"{each}.example" for each in REWRITTEN + HOSTS_NAMES), "web.dev.cluster.local"]
    queries += [(name, qtype) for name in custom for qtype in ("A", "AAAA")]
    more = {"override": OVERRIDE, "servers": SERVERS.replace("BIND", f"bind {COREDNS}")}
    (tmp_path / "Corefile").write_text(COREFILE.format(address=COREDNS, spec=cluster.spec, **more))
    with ExitStack() as stack:
        command = ["coredns", "-quiet", "-conf", tmp_path / "Corefile"]
        stack.callback(stack.enter_context(subprocess.Popen(command)).kill)
        for server in (cluster_dns, COREDNS):
            until(
                lambda s=server: lookup(s, "six.default.svc.cluster.local", "AAAA", tcp=True).rr,
                ignoring=(OSError,),
            )
        until(lambda: lookup(cluster_dns, "one.example").rr)
        for name, qtype in queries:
            for tcp in (False, True):
                responses = [
                    content(lookup(each, name, qtype, tcp=tcp)) for each in (cluster_dns, COREDNS)
                ]
                assert responses[0] == responses[1], (name, qtype, tcp)
