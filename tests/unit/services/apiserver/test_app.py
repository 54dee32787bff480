"""API server startup imports only the modules that it needs."""

import subprocess
import sys

import pytest

LAZY_MODULES = (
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


@pytest.mark.core
def test_startup_does_not_import_lazy_modules() -> None:
    program = f"""
import sys
import pybernetes.services.apiserver.__main__
print([name for name in {LAZY_MODULES} if name in sys.modules])
"""
    done = subprocess.run([sys.executable, "-c", program], capture_output=True, text=True)
    assert done.stdout == "[]\n", done.stdout + done.stderr
