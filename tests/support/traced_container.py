"""Runs Python code under the tracer, without a cluster. Even root has no real privileges."""

import json
import os
import shutil
import sys
from pathlib import Path
from typing import Any

from pybernetes.engine.shim.traced import layers, tracer

from .local_cluster import run

PRELUDE = """
import ctypes, errno, fcntl, json, os, pathlib, random, shutil, socket, stat, struct, subprocess
import sys, threading
libc = ctypes.CDLL(None, use_errno=True)
def attempt(call, *arguments, **options):
    try: return call(*arguments, **options)
    except OSError as error: return errno.errorcode[error.errno]
"""
DRIVER = f"""{PRELUDE}
from {tracer.__package__} import tracer
tracer.enter(tracer.Spec.parse(json.loads(sys.argv[1])), int(sys.argv[3]) or os.getpid())
os.chdir("/")
exec(sys.argv[2], globals())
"""


class Container:
    """An image with a data file, a file of code, and the host's programs."""

    def __init__(self, directory: Path) -> None:
        self.layer = directory / "layer"
        self.scratch = directory / "scratch"
        for name in ("etc/file", "etc/code.py"):
            (self.layer / name).parent.mkdir(parents=True, exist_ok=True)
            (self.layer / name).write_text("image")
        self.scratch.mkdir()
        layers.assemble([str(self.layer)], str(self.scratch))
        # The driver's Python imports from its standard library as the test's code runs.
        directories = {"/usr", "/bin", "/lib", "/lib64", sys.base_prefix}
        shared = filter(os.path.exists, sorted(directories))
        self.mounts = [{"source": x, "target": x, "read_only": True} for x in shared]
        self.spec: dict[str, Any] = {
            "mode": "traced",
            **{"scratch": str(self.scratch), "layers": [str(self.layer)], "mounts": self.mounts},
            **{"files": {}, "ports": f"{directory}/ports", "hostname": "web"},
        }

    def reassemble(self) -> None:
        """Start again from the layer, after a test has added files to it."""
        shutil.rmtree(self.scratch)
        self.scratch.mkdir()
        layers.assemble([str(self.layer)], str(self.scratch))

    def run(self, code: str, container_pid: int = 0) -> str:
        """Return the output of Python code; with a PID, it runs like `kubectl exec`."""
        arguments = json.dumps(self.spec), code, str(container_pid)
        return run(sys.executable, "-uc", DRIVER, *arguments).strip()
