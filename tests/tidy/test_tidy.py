"""The repository's own rules, as tests: size, shape, documentation, purity."""

import ast
import re
import subprocess
import tomllib
from collections import Counter
from functools import cache
from pathlib import Path
from typing import NamedTuple

import pytest

ROOT = Path(__file__).parents[2]
LINES_MAX = 500
FUNCTION_LINES_MAX = 70
FILE_BYTES_MAX = 500_000
SERVICES = ("store", "apiserver", "scheduler", "controller", "nodeagent", "proxy")
GENERATED = ("pybernetes/rpc/", "pybernetes/api/", "pybernetes/schema/protos/")
LONG_FILE_LINES = range(450, 701)
"""The sizes of a file in LONG_FILES_ALLOWED. One that has shrunk leaves the list."""
LONG_FILES_ALLOWED = {
    "pybernetes/cluster/supervisor.py": "one loop over the state of all processes",
    "services/nodeagent/pods/worker.py": "the state machine of one pod",
    "services/scheduler/loop.py": "the handlers and both cycles share one queue and one cache",
    "services/store/raft/engine.py": "one state machine, whose three roles share all their state",
}
CATCH_ALL_ALLOWED = {
    "pybernetes/cli/explore.py": "the command's outermost frame: exit code 1 means findings",
    "pybernetes/testbed/cluster_worker.py": "a worker reports why its cluster failed to the pool",
    "pybernetes/testbed/explore/failures.py": "a run that fails must not end the other plans",
    "pybernetes/testbed/explore/run.py": "an invariant is the user's code",
    "pybernetes/cluster/forks.py": "the outermost frame of a forked process",
    "pybernetes/cluster/in_process.py": "a service's outermost frame, as a task",
    "pybernetes/component/rpc/batches/servicer.py": "one call: the error becomes its status",
    "pybernetes/component/rpc/grpcio_server.py": "the RPC boundary",
    "pybernetes/component/run.py": "the process's outermost frame",
    "pybernetes/console/live.py": "the shared model: its views raise the error",
    "pybernetes/console/mirror.py": "one watch: the error is logged and becomes its views' 500",
    "pybernetes/console/page.py": "one channel: the error is logged and becomes a 500",
    "pybernetes/engine/shim/command_server.py": "one command: its client reports the error",
    "pybernetes/pytest/event_reader.py": "the error becomes a note, and must fail no test",
    "pybernetes/pytest/waiting.py": "a failed diagnosis is reported beside the timeout",
    "pybernetes/transport/call.py": "a caller's deserializer: the error becomes the status",
    "pybernetes/transport/server_call.py": "one call's handler: the error becomes its status",
    "pybernetes/transport/stream_calls.py": "a caller's iterator: the error becomes the status",
    "pybernetes/transport/http2.py": "one stream: its handler must not close the connection",
    "services/apiserver/controllers/housekeeping.py": "a damaged object must not stop the server",
    "services/controller/shell.py": "one key's sync",
    "services/proxy/core/routes/references.py": "one Ingress, route or Gateway: it is closed",
    "services/proxy/gateway/dispatch.py": "one request: the error is logged and becomes a 500",
    "services/proxy/gateway/policies.py": "one request: the error is logged and becomes a 500",
    "services/proxy/gateway/server.py": "one connection: it must not stop the proxy",
    "services/nodeagent/http/local_calls.py": "one call's handler: the error becomes its status",
    "services/apiserver/servicers/gate.py": "counts the error as a 500, and raises it again",
    "services/nodeagent/pods/counts.py": "counts the error, and raises it again",
    "services/nodeagent/volumes/metrics.py": "counts the error, and raises it again",
    "services/nodeagent/boundaries.py": "one sync, probe, hook or session, or one of the loops",
    "services/nodeagent/simulated/workers.py": "one node's sync, or one pod's",
    "pybernetes/engine/shim/enter.py": "a forked process's outermost frame",
    "pybernetes/engine/shim/launch.py": "a forked process's outermost frame",
    "pybernetes/engine/shim/traced/tracer.py": "the tracer's outermost frame",
    "pybernetes/engine/shim/server.py": "a forked process's outermost frame",
    "pybernetes/engine/images/unpack.py": "a process: the error goes to its parent",
    "pybernetes/engine/images/archive_files.py": "one read by tarfile or a decompressor",
    "services/apiserver/http/server.py": "the HTTP boundary",
    "pybernetes/transport/http/authenticated.py": "one call's authentication",
    "pybernetes/transport/http/http1.py": "one request, and one connection, of HTTP/1.1",
    "pybernetes/transport/http/http2.py": "one request of HTTP/2",
    "services/scheduler/core/plugins/out_of_tree.py": "a user's plugin: reported on the pod",
    "services/scheduler/profiles.py": "a user's plugin is created: the error names it",
    "services/store/storage/disk.py": "a thread: the error goes to the caller",
    "services/proxy/relay/engine.py": "callbacks of the loop: the error goes to the process's task",
}


@cache
def tracked_files() -> list[str]:
    result = subprocess.run(
        ["git", "ls-files", "--cached", "--others", "--exclude-standard"],
        cwd=ROOT,
        capture_output=True,
        text=True,
        check=True,
    )
    return [path for path in result.stdout.split() if (ROOT / path).is_file()]


def source_files() -> list[str]:
    roots = ("pybernetes/", "services/", "tests/", "tools/", "examples/")
    return [
        path
        for path in tracked_files()
        if path.endswith(".py") and path.startswith(roots) and not path.startswith(GENERATED)
    ]


class Outline(NamedTuple):
    has_docstring: bool
    functions: list[tuple[int, str, int]]
    """Line, name and number of lines."""
    handlers: list[tuple[int, str]]
    """Line and caught exception type."""


@cache
def outline(path: str) -> Outline:
    """Parse each file once, and skip expressions: they contain no statements."""
    tree = ast.parse((ROOT / path).read_text())
    result = Outline(bool(ast.get_docstring(tree)), [], [])
    nodes: list[ast.AST] = [tree]
    for node in nodes:
        for block in ("body", "orelse", "finalbody", "handlers", "cases"):
            nodes += getattr(node, block, ())
        if isinstance(node, ast.FunctionDef | ast.AsyncFunctionDef):
            result.functions.append((node.lineno, node.name, node.end_lineno - node.lineno + 1))
        elif isinstance(node, ast.ExceptHandler):
            caught = ast.unparse(node.type) if node.type else "everything"
            result.handlers.append((node.lineno, caught))
    return result


def test_only_the_listed_files_exceed_the_line_limit() -> None:
    sizes = {path: len((ROOT / path).read_text().splitlines()) for path in source_files()}
    listed = {path: sizes.pop(path) for path in LONG_FILES_ALLOWED}
    assert {path: size for path, size in sizes.items() if size > LINES_MAX} == {}
    assert {path: size for path, size in listed.items() if size not in LONG_FILE_LINES} == {}


@pytest.mark.core
def test_no_function_exceeds_the_line_limit() -> None:
    long = [
        f"{path}:{line} {name} has {size} lines"
        for path in source_files()
        for line, name, size in outline(path).functions
        if size > FUNCTION_LINES_MAX
    ]
    assert long == []


@pytest.mark.core
def test_every_module_has_a_docstring() -> None:
    undocumented = [
        path
        for path in source_files()
        # unit test files mirror a module and are named after it
        if not path.startswith("tests/unit/") and not outline(path).has_docstring
    ]
    assert undocumented == []


@pytest.mark.core
def test_catch_all_handlers_appear_only_at_listed_boundaries() -> None:
    offenders = [
        f"{path}:{line} catches {caught}"
        for path in source_files()
        if not path.startswith("tests/") and path not in CATCH_ALL_ALLOWED
        for line, caught in outline(path).handlers
        if caught in ("Exception", "BaseException", "everything")
    ]
    assert offenders == []


@pytest.mark.core
def test_services_are_imported_only_through_pybernetes_services() -> None:
    """In a checkout, importing `services.…` would load a second copy of `pybernetes.services.…`."""
    direct_import = re.compile(r"^\s*(from|import) services\b", re.MULTILINE)
    assert [
        path for path in source_files() if direct_import.search((ROOT / path).read_text())
    ] == []


@pytest.mark.core
def test_each_kubernetes_key_is_defined_in_one_module() -> None:
    """A key that several modules use belongs in `pybernetes.machinery.well_known`."""
    key = re.compile(r'"([a-z0-9.-]*(?:kubernetes|k8s)\.io/(?!v\d)[\w.-]+)"')
    modules = Counter(
        each
        for path in source_files()
        if path.startswith(("pybernetes/", "services/"))
        for each in set(key.findall((ROOT / path).read_text()))
    )
    assert [each for each, count in modules.items() if count > 1] == []


@pytest.mark.core
def test_no_todo_is_left_in_the_code() -> None:
    marker = re.compile(r"\b(TODO|FIXME|XXX)\b")
    this_file = str(Path(__file__).relative_to(ROOT))
    offenders = [
        path
        for path in source_files()
        if path != this_file and marker.search((ROOT / path).read_text())
    ]
    assert offenders == []


def test_no_large_file_is_in_the_repository() -> None:
    sizes = {path: (ROOT / path).stat().st_size for path in tracked_files()}
    large = {path: size for path, size in sizes.items() if size > FILE_BYTES_MAX}
    assert set(large) <= {"pybernetes/schema/protos/kube.fds"}


@pytest.mark.parametrize("service", SERVICES)
def test_every_service_has_the_same_skeleton(service: str) -> None:
    names = {path.name for path in (ROOT / "services" / service).iterdir()}
    assert {"__init__.py", "__main__.py", "config.py", "app.py", "core"} <= names


@pytest.mark.core
def test_core_modules_do_not_iterate_over_set_literals() -> None:
    """Set order differs between runs, so it must not affect the output of a core module."""
    offenders = []
    for path in source_files():
        text = (ROOT / path).read_text() if "/core/" in path else ""
        if path.startswith("tests/") or not re.search(r"\bin[\s(]+\{", text):
            continue
        for node in ast.walk(ast.parse(text)):
            if isinstance(node, ast.For | ast.comprehension) and isinstance(
                node.iter, ast.Set | ast.SetComp
            ):
                offenders.append(f"{path}:{node.iter.lineno}")
    assert offenders == []


def test_product_code_does_not_use_ssl_create_default_context() -> None:
    """The flags of `ssl.create_default_context` depend on the version of Python."""
    product = [path for path in source_files() if path.startswith(("pybernetes/", "services/"))]
    offenders = [path for path in product if "create_default_context(" in (ROOT / path).read_text()]
    assert [path for path in offenders if not path.startswith("pybernetes/testing/")] == []


@pytest.mark.core
def test_product_code_gives_no_pipe_to_the_event_loop() -> None:
    """uvloop closes such a descriptor twice; use `add_reader` and `add_writer`."""
    product = [path for path in source_files() if path.startswith(("pybernetes/", "services/"))]
    call = re.compile(r"\.connect_(read|write)_pipe\(")
    assert [path for path in product if call.search((ROOT / path).read_text())] == []


def test_tzdata_is_a_dependency() -> None:
    """`zoneinfo` falls back on tzdata if the machine has no time zones; nothing imports it."""
    project = tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]
    assert "tzdata" in {re.split(r"[^\w.-]", each)[0] for each in project["dependencies"]}
