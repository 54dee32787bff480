"""A user's test that fails if Pybernetes changes its process. It runs without our plugin loaded."""

import asyncio
import ctypes
import gc
import itertools
import logging
import os
import resource
import signal
import sys
import threading
import warnings
from collections.abc import Iterator
from contextlib import suppress
from importlib import import_module
from pathlib import Path
from typing import Any

import pytest

OPERATOR = [sys.executable, str(Path(__file__).resolve().with_name("lamp_operator.py")), "none"]


def has_grpcio_threads() -> bool:
    for name in Path("/proc/self/task").glob("*/comm"):
        with suppress(FileNotFoundError, ProcessLookupError):  # the thread has exited
            if name.read_text() == "event_engine\n":
                return True
    return False


def state() -> dict[str, object]:
    """Return the process-wide settings."""
    environ = ctypes.POINTER(ctypes.c_char_p).in_dll(ctypes.CDLL(None), "environ")
    status = Path("/proc/self/status").read_text().splitlines()
    root = logging.getLogger()
    return {
        "os.environ": dict(os.environ),
        "C environment": sorted(itertools.takewhile(bool, map(environ.__getitem__, range(10**6)))),
        "imports": (*sys.meta_path, *sys.path_hooks, *sys.path),
        "bytecode": (sys.pycache_prefix, sys.dont_write_bytecode),
        "logging": (root.level, *root.handlers, root.manager.disable, logging.getLoggerClass()),
        "gc": (gc.isenabled(), gc.get_threshold(), gc.get_freeze_count(), *gc.callbacks),
        "signals": [signal.getsignal(each) for each in signal.Signals],
        "limits": Path("/proc/self/limits").read_text(),
        "warnings": list(warnings.filters),
        "event loop policy": type(asyncio.get_event_loop_policy()),
        "hooks": (sys.excepthook, sys.unraisablehook, threading.excepthook),
        "interpreter": (sys.getrecursionlimit(), sys.getswitchinterval()),
        "name and umask": [each for each in status if each.startswith(("Name", "Umask"))],
        "grpcio threads": has_grpcio_threads(),
        "directory": Path.cwd(),
    }


def switch_on(pyb: Any) -> Iterator[str]:
    metadata = {"name": "switch"}
    pyb.apply(
        {"apiVersion": "v1", "kind": "ConfigMap", "metadata": metadata, "data": {"lamp": "on"}}
    )
    yield "switch on"


def test_nothing_changes(request: pytest.FixtureRequest) -> None:
    _, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (min(1024, hard - 1), hard))
    assert "pybernetes" not in sys.modules
    before = state()

    request.config.pluginmanager.import_plugin("pybernetes.pytest.plugin")
    for module in ("client", "scheduling", "transport"):
        import_module(f"pybernetes.{module}")
    request.getfixturevalue("pyb").settle()
    with request.getfixturevalue("pyb_factory")(runtime="fake") as cluster:
        pyb = cluster.namespace("lamp")
        options = {"quiet_s": 0.2, "references": 2, "jobs": 1}
        report = pyb.explore(switch_on, OPERATOR, faults=["downtime"], **options)
        assert [each.plan for each in report.results] == ["downtime during step 1"]
        list(switch_on(pyb))
        pyb.operator(OPERATOR)
        pyb.settle()
        assert len(pyb.list("secrets", "lamp")) == 1
        assert state() == before
    assert state() == before

    assert not import_module("structlog").is_configured()
