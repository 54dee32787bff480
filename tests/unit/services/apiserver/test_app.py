"""API server startup imports only the modules that it needs."""

import subprocess
import sys

WAITING = (
    "cryptography",
    "jwt",
    "prometheus_client",
    "wsproto",
    "yaml",
    "pybernetes.schema.openapi",
    "pybernetes.services.apiserver.http.exec",
    "pybernetes.services.apiserver.http.portforward",
    "pybernetes.services.apiserver.http.proxy",
    "pybernetes.transport.spdy",
)
"""Modules that only some requests need; they are imported on first use."""


def test_a_start_loads_nothing_that_only_some_requests_need() -> None:
    program = f"""
import sys
import pybernetes.services.apiserver.app
print([name for name in {WAITING} if name in sys.modules])
"""
    done = subprocess.run([sys.executable, "-c", program], capture_output=True, text=True)
    assert done.stdout == "[]\n", done.stdout + done.stderr
