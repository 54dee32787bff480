"""Caches are bounded in bytes: use `pybernetes.primitives.memo` if a client can choose the key."""

import ast
import re
from pathlib import Path

ROOT = Path(__file__).parents[2]
UNWEIGHED = re.compile(r"@cache\b|(?<![\w.])cache\(|functools\.cache\b|\blru_cache\b|sys\.intern\b")

FIXED_KEYS = {
    "pybernetes/cel/environment.py": "our own sets of libraries",
    "pybernetes/component/config.py": "our own configuration classes",
    "pybernetes/component/rpc/grpcio_channel.py": "one entry",
    "pybernetes/component/tls.py": "the process's own files",
    "pybernetes/console/static_files.py": "our own files",
    "pybernetes/diagnosis/core/gateway_objects.py": "the Gateway API's resources",
    "pybernetes/primitives/memo.py": "it weighs the entries",
    "pybernetes/engine/shim/traced/thread.py": "32 descriptors",
    "pybernetes/machinery/names.py": "our own patterns",
    "pybernetes/machinery/releases.py": "the releases that the process's own flags name",
    "pybernetes/operations/in_docker/agent.py": "one entry",
    "pybernetes/schema/": "built-in types and their fields",
    "pybernetes/transport/ca_bundles.py": "the process's own files",
    "services/apiserver/auth/expressions.py": "our own variable names",
    "services/apiserver/core/rules/expressions.py": "a bool",
    "services/apiserver/storage/allocation.py": "16 sets of stored ServiceCIDRs",
    "services/apiserver/wire/encoding.py": "built-in resources",
    "services/apiserver/wire/protobuf.py": "built-in types",
    "services/apiserver/writing/ownership.py": "the paths that our strategies reset",
    "services/controller/core/autoscaling/targets.py": "1,000 resources from discovery",
    "services/controller/loops/networking/endpoints.py": "no arguments",
    "pybernetes/engine/host/privileges.py": "two numbers",
    "services/nodeagent/runtime/process/host_view.py": "the host's paths",
    "services/proxy/core/faults/cuts.py": "a limited number of IP addresses",
    "services/proxy/faults/enforcer.py": "a limited number of IP addresses",
    "services/proxy/firewall/client_addresses.py": "a limited number of IP addresses",
    "services/proxy/gateway/pools.py": "our own ALPN names",
    "services/scheduler/core/autoscaling/scale_down.py": "no arguments",
    "services/store/core/key_value.py": "a limited number of integers",
    "services/store/raft/library.py": "a limited number of member IDs",
}
"""Where the standard library's caches are allowed, and why their keys are few and small."""


def lines_with_unweighed_caches(text: str) -> set[int]:
    """A function without parameters has one result, so its decorator does not count."""
    if not any(word in text for word in ("functools", "sys.intern")) or not UNWEIGHED.search(text):
        return set()
    lines = enumerate(text.splitlines(), 1)
    found = {at for at, line in lines if UNWEIGHED.search(line) and not line.startswith("from ")}
    for node in ast.parse(text).body:
        if isinstance(node, ast.FunctionDef) and not ast.unparse(node.args):
            found -= {decorator.lineno for decorator in node.decorator_list}
    return found


def test_caches_without_a_limit_in_bytes_have_fixed_keys() -> None:
    paths = {*ROOT.glob("services/**/*.py"), *ROOT.glob("pybernetes/**/*.py")}
    found = {
        str(path.resolve().relative_to(ROOT))
        for path in paths
        if lines_with_unweighed_caches(path.read_text())
    }
    assert {path for path in found if not path.startswith(tuple(FIXED_KEYS))} == set()
    assert [each for each in FIXED_KEYS if not any(path.startswith(each) for path in found)] == []
