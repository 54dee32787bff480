"""`up` imports no module that an idle cluster does not use."""

import subprocess
import sys

import pytest

CLI = "from pybernetes.cli import main, up; up.data_dirs.networks_last_used()"
CERTIFICATES = "import pybernetes.cluster.pki.issuer, pybernetes.cluster.kubeconfig"
SUPERVISOR = "from pybernetes.cluster import preload, programs; preload.load(programs.MODULES)"


@pytest.mark.core
@pytest.mark.parametrize(
    ("code", "unwanted"),
    [
        (CLI, ["argcomplete", "asyncio", "difflib", "importlib.metadata", "ssl"]),
        (CERTIFICATES, ["asyncio", "grpc"]),
        (SUPERVISOR, ["aiodocker", "cryptography.x509", "email", "numpy", "yaml"]),
    ],
)
def test_startup_does_not_import_slow_modules(code: str, unwanted: list[str]) -> None:
    program = "import sys; from pybernetes import own_process; own_process.claim();"
    program += f"{code}; print([name for name in {unwanted} if name in sys.modules])"
    result = subprocess.run([sys.executable, "-c", program], capture_output=True, text=True)
    assert result.stdout == "[]\n", result.stdout + result.stderr
