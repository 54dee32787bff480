"""What it costs that the TCP relay holds SYNs and watches for silence.

Run as root: .venv/bin/python tests/benchmarks/bench_relay.py [--baseline CHECKOUT]    (2 minutes)
It needs nginx and wrk. The proxy can be compared with that of another checkout, which needs its own
.venv.
"""

import argparse
import resource
import subprocess
import sys
import time
from contextlib import ExitStack
from functools import partial
from pathlib import Path

from bench_proxy import HTTP_PORT, NGINX
from network_lab import Lab, compare, cpu_s, is_listening, lab, measure, until, wrk

IDLE_CONNECTIONS = 5_000
IDLE_S = 10
FLOOD_SYNS = 300_000

HOLD = """
import socket, sys
held = [socket.create_connection((sys.argv[1], 80)) for _ in range(int(sys.argv[2]))]
print("connected", flush=True)
sys.stdin.read()
"""
FLOOD = """
import random, socket, struct, sys
raw = socket.socket(socket.AF_INET, socket.SOCK_RAW, socket.IPPROTO_TCP)
for _ in range(int(sys.argv[2])):
    port = random.randrange(1024, 65536)
    raw.sendto(struct.pack("!HHIIBBHHH", port, 80, 1, 0, 0x50, 2, 999, 0, 0), (sys.argv[1], 0))
"""
"""Sends SYNs that never lead to a connection, because the client has no socket for them."""


class Site:
    """A cluster with a client pod, and nginx behind a Service."""

    def __init__(self, running: Lab) -> None:
        self.pid = running.proxy_pid
        self.client = running.pod("client")
        backend = running.pod("backend")
        self.address = running.service("backend", "backend", HTTP_PORT)
        config = NGINX.format(directory=running.directory)
        config = config.replace("worker_connections 1024", "worker_connections 16384")
        running.start(
            "nginx", "-e", "stderr", "-c", running.file("nginx.conf", config), pod=backend
        )
        until(lambda: is_listening(backend.address, HTTP_PORT))
        until(lambda: is_listening(self.address, HTTP_PORT))

    def load(self, seconds: int, *flags: str):
        url = f"http://{self.address}/?client={self.client.address}"
        return partial(measure, self.pid, partial(wrk, self.client, url, seconds, *flags))

    def idle_core_share(self) -> float:
        command = self.client.command(sys.executable, "-c", HOLD, self.address)
        pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE}
        with subprocess.Popen([*command, str(IDLE_CONNECTIONS)], **pipes) as holder:
            assert holder.stdout.readline() == b"connected\n"
            time.sleep(3)  # the proxy starts to watch them
            used_s = cpu_s(self.pid)
            time.sleep(IDLE_S)
            return (cpu_s(self.pid) - used_s) / IDLE_S

    def flood(self) -> tuple[int, int]:
        """Return the proxy's resident MiB and open descriptors at the end of a flood of SYNs."""
        command = self.client.command(sys.executable, "-c", FLOOD, self.address, str(FLOOD_SYNS))
        subprocess.run(command, check=True)
        return self.resident_mib(), len(list(Path(f"/proc/{self.pid}/fd").iterdir()))

    def resident_mib(self) -> int:
        pages = int(Path(f"/proc/{self.pid}/statm").read_text().split()[1])
        return pages * resource.getpagesize() >> 20


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--baseline", type=Path, help="another checkout")
    parser.add_argument("--rounds", type=int, default=5)
    parser.add_argument("--seconds", type=int, default=2, help="length of one round")
    arguments = parser.parse_args()
    _, descriptors_max = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (descriptors_max, descriptors_max))
    with ExitStack() as stack:
        sites = {"ours": Site(stack.enter_context(lab()))}
        if arguments.baseline:
            program = arguments.baseline / ".venv/bin/pybernetes"
            sites["baseline"] = Site(stack.enter_context(lab(program)))
        loads = {"new connections": ("-H", "Connection: close"), "keep-alive requests": ()}
        for title, flags in loads.items():
            samples = {name: site.load(arguments.seconds, *flags) for name, site in sites.items()}
            compare(title, samples, arguments.rounds)
        for name, site in sites.items():
            before_mib = site.resident_mib()
            after_mib, descriptors = site.flood()
            print(
                f"{name}: {FLOOD_SYNS:,} SYNs: {before_mib} to {after_mib} MiB, {descriptors} fds"
            )
        for name, site in sites.items():
            share = site.idle_core_share()
            print(f"{name}: {IDLE_CONNECTIONS:,} idle connections take {share:.2%} of a core")


if __name__ == "__main__":
    main()
