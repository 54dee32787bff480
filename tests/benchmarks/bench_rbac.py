"""Benchmark RBAC: the same request as an administrator and as a user authorized by a role.

Run: .venv/bin/python tests/benchmarks/bench_rbac.py    (about 20 seconds)

There are 500 roles and 1,000 bindings besides the default ones; the user is in three groups with
bindings of their own. The two users alternate, with one connection each. The API server's CPU time
is measured.
"""

import statistics
import sys
import tempfile
from http.client import HTTPConnection
from pathlib import Path
from typing import Any

import orjson
from bench_apiserver import cpu_s

from tests.support import interpreter
from tests.support.apiserver_process import ADMIN, BOB, ApiServerProcess, running_apiserver

ROLES = 500
BINDINGS = 1_000
ROUNDS = 12
REQUESTS = 500
COST_MAX_US = 10.0
GROUP = "/apis/rbac.authorization.k8s.io/v1"
PATH = "/api/v1/namespaces/default/configmaps/asked"


def fill(server: ApiServerProcess) -> None:
    """Create the roles, the bindings and the ConfigMap to read."""
    connection = server.connect()
    rule = {
        "apiGroups": ["", "apps"],
        "resources": ["pods", "deployments"],
        "verbs": ["get", "list"],
    }
    for number in range(ROLES):
        role = {"metadata": {"name": f"role-{number}"}, "rules": [rule] * 4}
        send(connection, "POST", f"{GROUP}/namespaces/default/roles", role)
    for number in range(BINDINGS):
        subjects = [{"kind": "User", "name": f"user-{number}"}]
        if number % 100 == 0:
            group = ("dev", "system:authenticated")[number // 100 % 2]
            subjects.append({"kind": "Group", "name": group})
        role_ref = {"kind": "Role", "name": f"role-{number % ROLES}"}
        binding = {
            "metadata": {"name": f"binding-{number}"},
            "roleRef": {**role_ref, "apiGroup": "rbac.authorization.k8s.io"},
            "subjects": subjects,
        }
        send(connection, "POST", f"{GROUP}/namespaces/default/rolebindings", binding)
    view = {"kind": "ClusterRole", "name": "view", "apiGroup": "rbac.authorization.k8s.io"}
    subjects = [{"kind": "User", "name": BOB}]
    viewer = {"metadata": {"name": "viewer"}, "roleRef": view, "subjects": subjects}
    send(connection, "POST", f"{GROUP}/namespaces/default/rolebindings", viewer)
    config_map = {"metadata": {"name": "asked"}}
    send(connection, "POST", "/api/v1/namespaces/default/configmaps", config_map)
    connection.close()


def send(connection: HTTPConnection, method: str, path: str, body: Any = None) -> None:
    """Send a request and assert that it succeeds."""
    raw = None if body is None else orjson.dumps(body)
    connection.request(method, path, raw, {"Content-Type": "application/json"})
    response = connection.getresponse()
    text = response.read()
    assert response.status < 300, text


def main() -> int:
    """Print the CPU time per request for both users; fail if the RBAC overhead is too high."""
    print(f"# {interpreter.machine()}")
    with (
        tempfile.TemporaryDirectory() as directory,
        running_apiserver(Path(directory), "pybernetes") as server,
    ):
        fill(server)
        pid = server._running["apiserver"].pid
        connections = {user: server.connect(user) for user in (ADMIN, BOB)}
        costs: dict[str, list[float]] = {ADMIN: [], BOB: []}
        for _ in range(ROUNDS):
            for user, connection in connections.items():
                before = cpu_s(pid)
                for _ in range(REQUESTS):
                    send(connection, "GET", f"{PATH}?resourceVersion=0")
                costs[user].append((cpu_s(pid) - before) / REQUESTS * 1e6)
    admin, bob = (statistics.median(costs[user]) for user in (ADMIN, BOB))
    print(f"administrator {admin:.1f} us, by a role {bob:.1f} us: {bob / admin:.2f} times")
    return int(bob - admin > COST_MAX_US)


if __name__ == "__main__":
    sys.exit(main())
