"""Writes the directory for KUBEBUILDER_ASSETS, where controller-runtime's envtest finds programs.

`etcd` and `kube-apiserver` are shell scripts that run our services; `kubectl` links to the user's.
"""

import hashlib
import os
import shlex
import shutil
import sys
from pathlib import Path
from urllib.parse import quote

from pybernetes import own_process
from pybernetes.linux.temporary import temporary_directory

HASH_DIGITS = 12
ETCD_HELP = """Pybernetes' store as etcd, for envtest. Also see `pybernetes-store --help`.
  --data-dir DIR
  --listen-client-urls URL
  --listen-peer-urls URL
  --unsafe-no-fsync"""
APISERVER_HELP = """Pybernetes' API server for envtest. Also see `pybernetes-apiserver --help`.
  --cert-dir DIR
  --runtime-config LIST"""


def write(version: str, parent: Path) -> Path:
    """Write the programs for a version and this Python environment; return their directory.

    `version` may be any text; `kube-apiserver` fails for one that we lack.
    Each file is replaced atomically, since a suite may be using it. Raises OSError.
    """
    environment = hashlib.sha256(os.fsencode(sys.executable)).hexdigest()[:HASH_DIGITS]
    directory = parent / f"{quote(version, safe='')}-{environment}"
    directory.mkdir(parents=True, exist_ok=True)
    scripts = {
        "etcd": _script(ETCD_HELP, "etcd"),
        "kube-apiserver": _script(APISERVER_HELP, "apiserver", version),
    }
    with temporary_directory(parent=directory) as staging:
        for name, script in scripts.items():
            Path(staging, name).touch(mode=0o755)
            Path(staging, name).write_bytes(os.fsencode(script))
        # Skip our own directories on the PATH, or the link could end up pointing to itself.
        path = [entry for entry in os.get_exec_path() if Path(entry).resolve().parent != parent]
        if kubectl := shutil.which("kubectl", path=os.pathsep.join(path)):
            Path(staging, "kubectl").symlink_to(os.path.abspath(kubectl))
        for file in list(staging.iterdir()):
            file.replace(directory / file.name)
    return directory


def _script(help: str, module: str, *arguments: str) -> str:
    """Return a shell script that runs one of this package's modules.

    The shell prints the help, because envtest reads it before each start to find flags.
    """
    command = shlex.join((*own_process.command(f"{__package__}.{module}"), *arguments))
    return (
        "#!/bin/sh\n"
        f'case "$1" in -h | --help) echo {shlex.quote(help)}; exit ;; esac\n'
        f'exec {command} "$@"\n'
    )
