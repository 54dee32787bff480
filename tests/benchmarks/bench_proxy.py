"""Services against HAProxy, DNS against CoreDNS, and the cost of one changed Service.

Run as root: .venv/bin/python tests/benchmarks/bench_proxy.py [ROW ...]    (about 4 minutes)
A client pod calls a backend pod over the bridge of a real cluster. A row whose programs are not on
the PATH is skipped. On a busy machine, only the ratio per CPU second is reliable.
"""

import argparse
import json
import os
import platform
import re
import shutil
import sys
import time
from collections.abc import Callable
from functools import partial
from ipaddress import IPv4Address

from network_lab import (
    CORES,
    SERVER_CORE,
    Lab,
    Pod,
    compare,
    cpu_s,
    is_listening,
    lab,
    measure,
    until,
    wrk,
)

from tests.benchmarks.results import record_cluster, version
from tests.support import interpreter
from tests.support.local_cluster import run

HTTP_PORT = 80
BULK_PORT = 5201
DNS_SERVICES = 1_000
FEW = 50
MANY = 5_000
CHANGES = 100
IDLE_CPU_SHARE = 0.02
SERVICES = "/api/v1/namespaces/default/services"
SLICES = "/apis/discovery.k8s.io/v1/namespaces/default/endpointslices"

NGINX = """daemon off; master_process off; pid {directory}/nginx.pid; error_log stderr;
events {{ worker_connections 1024; }}
http {{
  access_log off; keepalive_requests 100000000;
  server {{
    listen 80 backlog=4096;
    location / {{ if ($remote_addr != $arg_client) {{ return 500; }} return 200 "ok"; }}
  }}
}}
"""
"""The backend's configuration: a request fails unless its source IP matches its query."""
HAPROXY = """global
  nbthread 1
  maxconn 1000
defaults
  mode tcp
  timeout connect 5s
  timeout client 60s
  timeout server 60s
listen http
  bind {address}:80
  server backend {backend}:80
listen bulk
  bind {address}:5201
  server backend {backend}:5201
"""
COREFILE = """.:53 {{
  bind {address}
  kubernetes cluster.local in-addr.arpa ip6.arpa {{
    kubeconfig {spec.kubeconfig} {spec.context}
    pods insecure
    ttl 30
  }}
  cache 30
}}
"""
"""The CoreDNS configuration from kubeadm, without the plugins that only add overhead."""


class Bench:
    def __init__(self, bench: Lab, rounds: int, seconds: int) -> None:
        self.lab = bench
        self.rounds = rounds
        self.seconds = seconds
        self.client = bench.pod("client")
        self.backend = bench.pod("backend")
        self.cluster_ip = bench.service("backend", "backend", HTTP_PORT, BULK_PORT)
        self.peer_ip = str(IPv4Address(bench.spec.dns_address) + 1)
        self.services = 0
        self.haproxy_pid = 0

    def start_http_servers(self) -> None:
        """Start nginx and HAProxy, once. Wait until both proxies accept connections for nginx."""
        if self.haproxy_pid:
            return
        nginx_config = self.lab.file("nginx.conf", NGINX.format(directory=self.lab.directory))
        self.lab.start("nginx", "-e", "stderr", "-c", nginx_config, pod=self.backend)
        haproxy_text = HAPROXY.format(address=self.peer_ip, backend=self.backend.address)
        haproxy_config = self.lab.file("haproxy.cfg", haproxy_text)
        self.haproxy_pid = self.lab.start("haproxy", "-db", "-f", haproxy_config)
        addresses = (self.backend.address, self.cluster_ip, self.peer_ip)
        until(lambda: all(is_listening(each, HTTP_PORT) for each in addresses))

    def against(
        self, title: str, peer: str, pid: int, *loads: Callable[[], float]
    ) -> list[list[float]]:
        servers = {
            "pybernetes": partial(measure, self.lab.proxy_pid, loads[0]),
            peer: partial(measure, pid, loads[1]),
        }
        return compare(title, servers, self.rounds)

    def http(self, title: str, *flags: str) -> list[list[float]]:
        """Benchmark HTTP.

        The backend must see the client's IP through a Service, and the host's through HAProxy.
        """
        self.start_http_servers()
        source_ips = {self.cluster_ip: self.client.address, self.peer_ip: self.lab.spec.gateway_ip}
        urls = [f"http://{address}/?client={client}" for address, client in source_ips.items()]
        loads = [partial(wrk, self.client, url, self.seconds, *flags) for url in urls]
        return self.against(title, "HAProxy", self.haproxy_pid, *loads)

    def connections(self) -> None:
        rounds = self.http("new connections, source address kept", "-H", "Connection: close")
        title = "new connections through a Service"
        record_cluster(title, "/s", *rounds, peer=f"HAProxy {version('haproxy', '-v')}")

    def requests(self) -> None:
        self.http("keep-alive requests, source address kept")

    def bulk(self) -> None:
        def megabytes(address: str) -> float:
            command = ("iperf3", "-c", address, "-P4", "-Z", "-J", f"-t{self.seconds}")
            received = json.loads(run(*self.client.command(*command)))["end"]["sum_received"]
            return float(received["bytes"]) / 1e6

        self.lab.start("iperf3", "-s", "-4", "-i0", pod=self.backend)
        listening = self.backend.command("ss", "-Hltn", f"sport = {BULK_PORT}")
        until(lambda: run(*listening))  # a probe connection would start a test run
        self.start_http_servers()  # probes the proxies on nginx's port instead
        loads = [partial(megabytes, each) for each in (self.cluster_ip, self.peer_ip)]
        rounds = self.against("bulk transfer, MB", "HAProxy", self.haproxy_pid, *loads)
        title = "bulk transfer through a Service"
        record_cluster(title, "MB/s", *rounds, peer=f"HAProxy {version('haproxy', '-v')}")

    def coredns(self, address: str, *, is_pinned: bool) -> int:
        corefile = self.lab.file("Corefile", COREFILE.format(address=address, spec=self.lab.spec))
        pid = self.lab.start("coredns", "-conf", corefile, is_pinned=is_pinned)
        until(lambda: is_listening(address, 53))
        return pid

    def dns(self) -> None:
        """Query one name from the host. Nothing is pinned, so CoreDNS can use every core."""
        servers = (self.lab.spec.dns_address, str(IPv4Address(self.peer_ip) + 1))
        coredns = self.coredns(servers[1], is_pinned=False)
        self.lab.file("queries", "backend.default.svc.cluster.local A\n")
        loads = [partial(self.dnsperf, server, {"NOERROR"}) for server in servers]
        self.lab.pin_proxy(CORES)
        rounds = self.against("DNS queries from the host, on all cores", "CoreDNS", coredns, *loads)
        self.lab.pin_proxy([SERVER_CORE])
        record_cluster("DNS queries", "/s", *rounds, peer=f"CoreDNS {version('coredns')}")

    def pod_dns(self) -> None:
        self.add_services(DNS_SERVICES)
        coredns = self.coredns(self.peer_ip, is_pinned=True)
        names = [f"s{number}.default" for number in range(DNS_SERVICES)]
        search = ("default.svc.cluster.local", "svc.cluster.local")
        exact = [f"{name}.svc.cluster.local A" for name in names]
        searched = [f"{n}.{s} {kind}" for n in names for s in search for kind in ("A", "AAAA")]
        for title, lines, codes in (
            ("DNS queries for Services", exact, {"NOERROR"}),
            ("DNS queries along the search path, A and AAAA", searched, {"NOERROR", "NXDOMAIN"}),
        ):
            self.lab.file("queries", "\n".join(lines) + "\n")
            servers = (self.lab.spec.dns_address, self.peer_ip)
            loads = [partial(self.dnsperf, server, codes, self.client) for server in servers]
            self.against(title, "CoreDNS", coredns, *loads)

    def dnsperf(self, server: str, codes: set[str], pod: Pod | None = None) -> float:
        queries = self.lab.directory / "queries"
        command = ("dnsperf", "-s", server, "-d", queries, "-l", str(self.seconds), "-q", "100")
        output = run(*(pod.command(*command) if pod else command))
        responses = dict(re.findall(r"([A-Z]+) (\d+) \(", output))
        assert set(responses) == codes, output
        return sum(map(int, responses.values()))

    def add_services(self, total: int) -> None:
        """Create Services with one endpoint each, and wait until the proxy is idle."""
        ports = [{"name": "http", "port": HTTP_PORT}]
        endpoints = [{"addresses": [self.backend.address]}]
        for number in range(self.services, total):
            metadata = {"name": f"s{number}"}
            self.lab.request("POST", SERVICES, {"metadata": metadata, "spec": {"ports": ports}})
            labels = {"kubernetes.io/service-name": metadata["name"]}
            content = {"addressType": "IPv4", "endpoints": endpoints, "ports": ports}
            self.lab.request("POST", SLICES, {"metadata": metadata | {"labels": labels}} | content)
        self.services = max(self.services, total)
        until(self.is_idle)

    def is_idle(self) -> bool:
        used_s = cpu_s(self.lab.proxy_pid)
        time.sleep(1)
        return cpu_s(self.lab.proxy_pid) - used_s < IDLE_CPU_SHARE

    def change(self, total: int) -> None:
        """Change a Service's port, and wait until the proxy listens on the new one."""

        def changes() -> float:
            for port in range(1000, 1000 + CHANGES):
                patch = {"spec": {"ports": [{"name": "http", "port": port}]}}
                service = self.lab.request("PATCH", f"{SERVICES}/s0", patch)
                until(partial(is_listening, service["spec"]["clusterIP"], port))
            return CHANGES

        self.add_services(total)
        servers = {"pybernetes": partial(measure, self.lab.proxy_pid, changes)}
        compare(f"one changed Service among {total:,}", servers, min(self.rounds, 3))


ROWS: dict[str, tuple[Callable[[Bench], None], tuple[str, ...]]] = {
    "bulk": (Bench.bulk, ("haproxy", "iperf3", "ss")),
    "connections": (Bench.connections, ("haproxy", "nginx", "wrk")),
    "requests": (Bench.requests, ("haproxy", "nginx", "wrk")),
    "dns": (Bench.dns, ("coredns", "dnsperf")),
    "change-few": (partial(Bench.change, total=FEW), ()),
    "pod-dns": (Bench.pod_dns, ("coredns", "dnsperf")),
    "change-many": (partial(Bench.change, total=MANY), ()),
}
"""The benchmark rows, ordered by the number of Services that they need."""


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("rows", nargs="*", metavar="ROW", help=", ".join(ROWS))
    parser.add_argument("--rounds", type=int, default=5)
    parser.add_argument("--seconds", type=int, default=2, help="length of one round")
    arguments = parser.parse_args()
    if unknown := set(arguments.rows) - set(ROWS):
        parser.error(f"unknown rows: {', '.join(sorted(unknown))}")
    if os.geteuid() != 0 or not shutil.which("ip"):
        print("skipped: bench_proxy.py needs root and iproute2", file=sys.stderr)
        return
    print(time.strftime("%Y-%m-%d"), platform.release(), interpreter.machine())
    # With kube-proxy's sync period, each change of a Service would take a second.
    with lab(PYBERNETES_PROXY_STRICT="false") as running:
        bench = Bench(running, arguments.rounds, arguments.seconds)
        for name, (row, programs) in ROWS.items():
            if arguments.rows and name not in arguments.rows:
                continue
            if missing := [each for each in programs if not shutil.which(each)]:
                print(f"{name}: skipped, not on the PATH: {', '.join(missing)}")
            else:
                row(bench)


if __name__ == "__main__":
    main()
