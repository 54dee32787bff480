"""The pytest plugin: fixtures that provide Kubernetes clusters.

    def test_a_deployment_becomes_available(pyb: Pyb) -> None:
        pyb.apply("deploy/web.yaml")
        web = pyb.wait("deployment", "web", "Available")
        assert web["status"]["readyReplicas"] == 2

The fixtures are `pyb`, `pyb_cluster` and `pyb_factory`. Their classes are exported here for type
annotations. docs/testing.md has an example of everything.

A cluster is *dedicated* if it runs in the test's process. All clients run on the event loop of a
background thread, so that a test can block or have a loop of its own. `plugin.py` is the entry
point, and `pyb.py` turns the coroutines of the other modules into the methods of `pyb`.
`pybernetes.testbed` runs the operators and injects their faults.
"""

import sys
from importlib import import_module
from typing import TYPE_CHECKING, Any

if TYPE_CHECKING:
    from pybernetes.testbed.core.report import Report as Report
    from pybernetes.testbed.snapshot import Snapshot as Snapshot

    from .clock import AsyncClock as AsyncClock
    from .clock import Clock as Clock
    from .clusters import Clusters as Clusters
    from .faults import ActiveFault as ActiveFault
    from .faults import Faults as Faults
    from .faults import Requests as Requests
    from .namespace import CommandError as CommandError
    from .nodes import AsyncNodeFault as AsyncNodeFault
    from .nodes import AsyncNodes as AsyncNodes
    from .nodes import NodeFault as NodeFault
    from .nodes import Nodes as Nodes
    from .operators import AsyncOperator as AsyncOperator
    from .operators import Operator as Operator
    from .pods import AsyncPods as AsyncPods
    from .pods import Pods as Pods
    from .pyb import AsyncPyb as AsyncPyb
    from .pyb import Cluster as Cluster
    from .pyb import Pyb as Pyb

_MODULES = {
    "AsyncClock": "clock",
    "ActiveFault": "faults",
    "AsyncNodeFault": "nodes",
    "AsyncNodes": "nodes",
    "AsyncOperator": "operators",
    "AsyncPods": "pods",
    "AsyncPyb": "pyb",
    "Clock": "clock",
    "Cluster": "pyb",
    "Clusters": "clusters",
    "CommandError": "namespace",
    "Faults": "faults",
    "NodeFault": "nodes",
    "Nodes": "nodes",
    "Operator": "operators",
    "Pods": "pods",
    "Pyb": "pyb",
    "Report": ".testbed.core.report",
    "Requests": "faults",
    "Snapshot": ".testbed.snapshot",
}
"""The module of each class. `__getattr__` prepends a dot, and imports it from this package.

So "clock" is `.clock`, and ".testbed.snapshot" is `..testbed.snapshot`.
"""
__all__ = [*_MODULES]


def require_unix() -> None:
    """Fail the test on Windows, before an import fails for lack of fcntl or uvloop."""
    if sys.platform == "win32":
        import pytest

        pytest.fail("Pybernetes does not run on Windows; run pytest in WSL 2", pytrace=False)


def __getattr__(name: str) -> Any:
    """Import a class on first use, because every pytest run imports this package."""
    if name not in _MODULES:
        raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
    require_unix()
    return getattr(import_module(f".{_MODULES[name]}", __name__), name)
