"""HTTP requests through an Ingress, against Traefik on the same core.

Run as root: .venv/bin/python tests/benchmarks/bench_ingress.py [ROW ...]    (about 3 minutes)
A client pod calls nginx in another pod of a real cluster, by one of 100 host names. On a busy
machine, only the ratio per CPU second is reliable.
"""

import argparse
import base64
import json
import os
import platform
import re
import shutil
import signal
import subprocess
import sys
import time
from functools import partial
from ipaddress import IPv4Address

from network_lab import Lab, Pod, compare, is_listening, lab, measure, until, wrk

from tests.benchmarks.results import record_cluster, version
from tests.support import interpreter
from tests.support.gateway_lab import certificate
from tests.support.local_cluster import run

PROGRAMS = ("ip", "nginx", "wrk", "h2load", "traefik")
HOSTS = [f"app{number}.example" for number in range(100)]
REPLICAS = 2
INGRESSES = "/apis/networking.k8s.io/v1/namespaces/default/ingresses"

NGINX = """daemon off; master_process off; pid {directory}/nginx.pid; error_log stderr;
events {{ worker_connections 1024; }}
http {{
  access_log off; keepalive_requests 100000000;
  server {{ listen 80 backlog=4096; root {directory}; location = /api/ok {{ return 200 "ok"; }} }}
}}
"""
BROWSER = (
    "User-Agent: Mozilla/5.0 (X11; Linux x86_64) AppleWebKit/537.36 Chrome/140.0.0.0 Safari/537.36",
    "Accept: text/html,application/xhtml+xml,application/xml;q=0.9,image/avif,*/*;q=0.8",
    "Accept-Encoding: gzip, deflate, br, zstd",
    "Accept-Language: en-US,en;q=0.9",
    "Cache-Control: max-age=0",
    "Cookie: session=0123456789abcdef0123456789abcdef; theme=dark",
    "Referer: https://app0.example/",
    "Sec-Fetch-Dest: document",
    "Sec-Fetch-Mode: navigate",
    "Sec-Fetch-Site: same-origin",
)


def http1(url: str, headers: tuple[str, ...], client: Pod, address: str, seconds: int) -> int:
    flags = [word for header in (f"Host: {HOSTS[0]}", *headers) for word in ("-H", header)]
    return wrk(client, url.format(address), seconds, *flags)


def http2(client: Pod, address: str, seconds: int) -> int:
    flags = ("-c4", "-m8", f"-D{seconds}", f"--connect-to={address}:443")
    output = run(*client.command("h2load", *flags, f"https://{HOSTS[0]}/api/ok"))
    match = re.search(r"(\d+) succeeded, 0 failed", output)
    assert match, output
    assert "Application protocol: h2" in output, output
    return int(match[1])


ROWS = {
    "requests": ("keep-alive requests", partial(http1, "http://{}/api/ok", ())),
    "browser": ("with a browser's headers", partial(http1, "http://{}/api/ok?a=b", BROWSER)),
    "large": ("responses of 100 KB", partial(http1, "http://{}/large", ())),
    "connections": ("new connections", partial(http1, "http://{}/api/ok", ("Connection: close",))),
    "tls": ("keep-alive requests over TLS", partial(http1, "https://{}/api/ok", ())),
    "http2": ("HTTP/2 requests over TLS", http2),
}


def start_ingress(running: Lab) -> str:
    """Create the Ingress, and return its address."""
    pair = certificate(HOSTS[0])
    files = {"tls.crt": pair.chain, "tls.key": pair.key}
    secret = {
        "metadata": {"name": "tls"},
        "type": "kubernetes.io/tls",
        "data": {name: base64.b64encode(data).decode() for name, data in files.items()},
    }
    running.request("POST", "/api/v1/namespaces/default/secrets", secret)
    running.service("backend", "backend", 80)
    backend = {"service": {"name": "backend", "port": {"number": 80}}}
    paths = [{"path": "/", "pathType": "Prefix", "backend": backend}]
    annotations = {"nginx.ingress.kubernetes.io/ssl-redirect": "false"}
    spec = {
        "rules": [{"host": host, "http": {"paths": paths}} for host in HOSTS],
        "tls": [{"hosts": HOSTS[:1], "secretName": "tls"}],
    }
    ingress = {"metadata": {"name": "apps", "annotations": annotations}, "spec": spec}
    running.request("POST", INGRESSES, ingress)

    def addresses() -> list[str]:
        status = running.request("GET", f"{INGRESSES}/apps")["status"]
        return [each["ip"] for each in status.get("loadBalancer", {}).get("ingress", ())]

    until(addresses)
    return addresses()[0]


def start_traefik(running: Lab, address: str, backend: Pod) -> int:
    """Start Traefik with the same routes, and return its pid."""
    pair = certificate(HOSTS[0])
    files = {"certFile": pair.chain.decode(), "keyFile": pair.key.decode()}
    routers = {host: {"rule": f"Host(`{host}`)", "service": "backend"} for host in HOSTS}
    routers["tls"] = routers[HOSTS[0]] | {"tls": {}}
    servers = [{"url": f"http://{backend.address}"}]
    routes = {
        "http": {
            "routers": routers,
            "services": {"backend": {"loadBalancer": {"servers": servers}}},
        },
        "tls": {"stores": {"default": {"defaultCertificate": files}}},
    }
    return running.start(
        "traefik",
        f"--entryPoints.http.address={address}:80",
        f"--entryPoints.https.address={address}:443",
        f"--providers.file.filename={running.file('traefik.yaml', json.dumps(routes))}",
        "--global.checkNewVersion=false",
    )


def is_routed(client: Pod, address: str) -> bool:
    flags = ("-t1", "-c1", "-d1s", "-H", f"Host: {HOSTS[0]}", f"http://{address}/api/ok")
    return is_listening(address, 80) and "Non-2xx" not in run(*client.command("wrk", *flags))


def rollouts(running: Lab, client: Pod, address: str, method: str, pre_stop_s: int) -> None:
    """Count failed requests while a Deployment is rolled out twice. nginx exits at once."""
    deployments = "/apis/apps/v1/namespaces/default/deployments"
    config = NGINX.format(directory="/mnt")
    start = f"echo '{config}' >/mnt/conf; exec {shutil.which('nginx')} -e stderr -c /mnt/conf"
    container = {
        "name": "nginx",
        "image": "nginx",
        "command": ["sh", "-c", start],
        "volumeMounts": [{"name": "files", "mountPath": "/mnt"}],
        "readinessProbe": {"tcpSocket": {"port": 80}, "periodSeconds": 1},
        "lifecycle": {"preStop": {"sleep": {"seconds": pre_stop_s}}} if pre_stop_s else None,
    }
    labels = {"app": "rolling"}
    pod = {"containers": [container], "volumes": [{"name": "files", "emptyDir": {}}]}
    template = {"metadata": {"labels": labels}, "spec": pod}
    spec = {"replicas": REPLICAS, "selector": {"matchLabels": labels}, "template": template}

    def is_rolled_out() -> bool:
        deployment = running.request("GET", f"{deployments}/rolling")
        counts = [
            deployment["status"].get(x) for x in ("replicas", "updatedReplicas", "readyReplicas")
        ]
        is_current = (
            deployment["status"].get("observedGeneration") == deployment["metadata"]["generation"]
        )
        time.sleep(0.1)
        return is_current and counts == [REPLICAS] * 3

    running.request("POST", deployments, {"metadata": {"name": "rolling"}, "spec": spec})
    until(is_rolled_out)
    service = "/api/v1/namespaces/default/services/backend"
    running.request("PATCH", service, {"spec": {"selector": labels}})
    until(partial(is_routed, client, address))
    script = running.file("wrk.lua", f'wrk.method = "{method}"\n')
    flags = ("-t1", "-c32", "-d10m", "--timeout", "30s", "-s", script, "-H", f"Host: {HOSTS[0]}")
    command = client.command("wrk", *flags, f"http://{address}/api/ok")
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as load:
        try:
            for number in range(2):
                change = {"template": {"metadata": {"annotations": {"turn": str(number)}}}}
                running.request("PATCH", f"{deployments}/rolling", {"spec": change})
                until(is_rolled_out)
            time.sleep(pre_stop_s + 1)  # until the last old pod has exited
        finally:
            load.send_signal(signal.SIGINT)
        output = load.communicate()[0]
    running.request("PATCH", service, {"spec": {"selector": {"app": "backend"}}})
    running.request("DELETE", f"{deployments}/rolling")
    (total,) = re.findall(r"(\d+) requests in", output)
    failed = sum(map(int, re.findall(r"(?:responses:|connect|read|write|timeout) (\d+)", output)))
    record_cluster(
        f"failed {method}s in rollouts, preStop {pre_stop_s} s", "%", [100 * failed / int(total)]
    )
    print(f"Ingress: rollouts, {method}, preStop {pre_stop_s} s: {failed} of {total} failed")


def main() -> None:
    names = [*ROWS, "rollout"]
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("rows", nargs="*", metavar="ROW", help=", ".join(names))
    parser.add_argument("--rounds", type=int, default=5)
    parser.add_argument("--seconds", type=int, default=2, help="length of one round")
    arguments = parser.parse_args()
    if unknown := set(arguments.rows) - set(names):
        parser.error(f"unknown rows: {', '.join(sorted(unknown))}")
    if os.geteuid() != 0 or not all(map(shutil.which, PROGRAMS)):
        print(f"skipped: bench_ingress.py needs root and {', '.join(PROGRAMS)}", file=sys.stderr)
        return
    selected = arguments.rows or names
    print(time.strftime("%Y-%m-%d"), platform.release(), interpreter.machine())
    with lab() as running:
        client = running.pod("client")
        backend = running.pod("backend")
        running.file("large", "x" * 100_000)
        config = running.file("nginx.conf", NGINX.format(directory=running.directory))
        running.start("nginx", "-e", "stderr", "-c", config, pod=backend)
        peer_ip = str(IPv4Address(running.spec.dns_address) + 1)
        servers = {
            "pybernetes": (running.proxy_pid, start_ingress(running)),
            "Traefik": (start_traefik(running, peer_ip, backend), peer_ip),
        }
        for _, address in servers.values():
            until(partial(is_routed, client, address))
        for title, load in (ROWS[name] for name in selected if name in ROWS):
            rounds = {
                name: partial(measure, pid, partial(load, client, address, arguments.seconds))
                for name, (pid, address) in servers.items()
            }
            rates = compare(f"Ingress: {title}", rounds, arguments.rounds)
            record_cluster(title, "/s", *rates, peer=f"Traefik {version('traefik', 'version')}")
        if "rollout" in selected:
            for method, pre_stop_s in (("GET", 0), ("POST", 0), ("POST", 1)):
                rollouts(running, client, servers["pybernetes"][1], method, pre_stop_s)


if __name__ == "__main__":
    main()
