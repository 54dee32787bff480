"""Benchmark CEL evaluation against Google's reference implementation.

Run: .venv/bin/python tests/benchmarks/bench_cel.py    (takes about 5 s)

The implementations alternate within each round to share the same noise; the best round counts.
"""

import time
from collections.abc import Callable
from functools import partial
from typing import Any

from cel_expr_python import cel

from pybernetes.cel import types
from pybernetes.cel.environment import Environment

SPEC = {
    "minReplicas": 1,
    "replicas": 3,
    "maxReplicas": 5,
    "name": "web-1",
    "ports": [80, 443, 8080],
}
FIELDS = {
    "minReplicas": types.INT,
    "replicas": types.INT,
    "maxReplicas": types.INT,
    "name": types.STRING,
    "ports": types.list_of(types.INT),
}
EXPRESSIONS = (
    "self.minReplicas <= self.replicas",
    "self.minReplicas <= self.replicas && self.replicas <= self.maxReplicas",
    "self.name.startsWith('web-') && self.name.size() < 64",
    "self.name.matches('^[a-z]([-a-z0-9]*[a-z0-9])?$')",
    "self.ports.all(port, port > 0 && port < 65536)",
    "has(self.replicas) ? self.replicas > 0 : true",
)
ROUNDS = 15
RUNS = 2000


def seconds(run: Callable[[], Any]) -> float:
    """Return the CPU time of one run."""
    started = time.process_time()
    for _ in range(RUNS):
        run()
    return (time.process_time() - started) / RUNS


def main() -> None:
    """Print a line for each expression."""
    typed = types.object_of(
        "self", lambda name: types.Field(name, FIELDS[name]) if name in FIELDS else None
    )
    typed_env = Environment({"self": typed})
    untyped = Environment({"self": types.DYN})
    reference = cel.NewEnv(variables={"self": cel.Type.DYN})
    values = {"self": SPEC}
    print(f"{'typed us':>8} {'dyn us':>8} {'theirs us':>9} {'ratio':>6}")
    for text in EXPRESSIONS:
        programs = [environment.compile(text) for environment in (typed_env, untyped)]
        other = reference.compile(text)
        runs = [partial(program.evaluate, values, 1_000_000) for program in programs]
        best = [1.0, 1.0, 1.0]
        for _ in range(ROUNDS):
            elapsed = map(seconds, (*runs, partial(other.eval, data=values)))
            best = list(map(min, best, elapsed))
        typed_us, dyn_us, ref_us = (each * 1e6 for each in best)
        print(f"{typed_us:8.2f} {dyn_us:8.2f} {ref_us:9.2f} {typed_us / ref_us:6.2f}  {text}")


if __name__ == "__main__":
    main()
