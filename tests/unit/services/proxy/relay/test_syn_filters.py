"""The size of the filter that copies SYNs."""

import socket
from pathlib import Path

import pytest

from pybernetes.services.proxy.relay import syn_filters
from tests.support.local_cluster import run
from tests.support.own_network import own_network

OPTMEM_MAX = Path("/proc/sys/net/core/optmem_max")
OLD_OPTMEM_MAX_BYTES = 20_480


@pytest.mark.needs("root", "ip")
def test_the_largest_filter_replaces_another_within_the_memory_of_older_kernels():
    with own_network(), socket.socket(type=socket.SOCK_RAW, proto=socket.IPPROTO_TCP) as raw:
        run("ip", "link", "set", "lo", "up")
        # Older kernels have one limit for all namespaces, which a test must leave alone.
        if OPTMEM_MAX.exists() and OPTMEM_MAX.stat().st_mode & 0o200:
            OPTMEM_MAX.write_text(str(OLD_OPTMEM_MAX_BYTES))
        for first_port in (1_000, 2_000):
            syn_filters.copy_new_syns(raw, range(first_port, first_port + syn_filters.PORTS_MAX))
        for port in (1_000, 2_000):
            with socket.socket() as client:
                client.connect_ex(("127.0.0.1", port))
        raw.settimeout(60)
        destination_port = raw.recv(99)[22:24]
        assert int.from_bytes(destination_port) == 2_000
