"""Programs under the tracer, beside a native run and proot.

Run: .venv/bin/python tests/benchmarks/bench_tracer.py [--proot FILE] [--baseline DIR] [--rounds N]
It needs Debian's PostgreSQL and a JVM. docs/performance-methods.md has the method.
"""

import argparse
import glob
import json
import os
import shutil
import subprocess
import sys
import tempfile
from pathlib import Path

from results import compare_with_baseline, record, version

from tests.support.gvisor import AS_NOBODY
from tests.support.paths import ROOT

SYSTEM = ("/usr", "/bin", "/lib", "/lib64", "/etc", sys.prefix, sys.base_prefix)
ENTER = """
import json, os, sys
from pybernetes.engine.shim.traced import layers, tracer
spec = tracer.Spec.parse(json.loads(sys.argv[1]))
layers.assemble(spec.layers, spec.scratch)
uid, gid = os.getuid(), os.getgid()
tracer.enter(spec, os.getpid())
os.setgid(gid), os.setuid(uid), os.chdir("/")
os.execv(sys.argv[2], sys.argv[2:])
"""
MEASURE = """
import json, os, subprocess, sys, time
python, postgres, data = sys.executable, *sys.argv[1:]
def run(*command): subprocess.run(command, check=True, stdout=subprocess.DEVNULL)
def start_postgres():
    run(f"{postgres}/initdb", "--no-sync", "--auth=trust", "--locale=C", data)
    command = (f"{postgres}/postgres", "-D", data, "-k", data, "-h", "", "-F")
    server = subprocess.Popen(command, stderr=subprocess.PIPE)
    assert any(b"ready to accept" in line for line in server.stderr)
    return server
def timed_ms(act):
    started_s = time.perf_counter()
    return act(), (time.perf_counter() - started_s) * 1000
server, postgres_ms = timed_ms(start_postgres)
server.terminate(), server.wait()
print(json.dumps([
    timed_ms(lambda: [os.stat(os.__file__) for _ in range(1000)])[1],
    timed_ms(lambda: run(python, "-c", "import grpc, kubernetes, numpy, pytest"))[1],
    timed_ms(lambda: run("java", "--version"))[1],
    postgres_ms,
]))
"""
TITLES = {
    "a stat": "µs",
    "Python's imports": "ms",
    "a JVM's start": "ms",
    "PostgreSQL's first start": "ms",
}


def measure(prefix: list[str], home: Path, data: str, checkout: Path = ROOT) -> list[float]:
    postgres = max(glob.glob("/usr/lib/postgresql/*/bin"))
    command = (*(AS_NOBODY if os.geteuid() == 0 else ()), *prefix, sys.executable, "-c", MEASURE)
    env = {"PATH": os.defpath, "HOME": str(home), "PROOT_NO_SECCOMP": "1"}
    return json.loads(subprocess.check_output((*command, postgres, data), cwd=checkout, env=env))


def one_round(side: str, proot: str, checkout: Path) -> list[float]:
    """Return the figures of one side, whose root has only the host's programs."""
    with tempfile.TemporaryDirectory() as name:
        for each in (home := Path(name), home / "layer", home / "layer/tmp", home / "scratch"):
            each.mkdir(exist_ok=True)
            each.chmod(0o777)
        if side == "native":
            return measure([], home, f"{home}/data")
        for each in filter(os.path.islink, SYSTEM):
            os.symlink(os.readlink(each), f"{home}/layer{each}")
        shared = [each for each in {*SYSTEM} if os.path.exists(each) and not os.path.islink(each)]
        if side == "proot":
            binds = [f"--bind={each}" for each in (*shared, "/dev", "/proc", "/sys")]
            command = [shutil.which(proot) or proot, f"--rootfs={home}/layer", "--cwd=/", *binds]
            return measure(command, home, "/tmp/data")
        mounts = [{"source": each, "target": each, "read_only": True} for each in shared]
        spec = {"mode": "traced", "layers": [f"{home}/layer"], "mounts": mounts}
        spec |= {"scratch": f"{home}/scratch", "ports": f"{home}/ports"}
        return measure([sys.executable, "-c", ENTER, json.dumps(spec)], home, "/tmp/data", checkout)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--proot", default="")
    parser.add_argument("--baseline", type=Path, help="another checkout, to compare the added time")
    parser.add_argument("--rounds", type=int, default=7)
    flags = parser.parse_args()
    sides = {
        "ours": ROOT,
        "native": ROOT,
        "proot": flags.proot and ROOT,
        "baseline": flags.baseline,
    }
    rounds = [
        {
            side: one_round(side, flags.proot, checkout)
            for side, checkout in sides.items()
            if checkout
        }
        for _ in range(flags.rounds)
    ]
    for index, (title, unit) in enumerate(TITLES.items()):
        found = {side: [each[side][index] for each in rounds] for side in rounds[0]}
        record(
            f"traced: {title}",
            unit,
            found["ours"],
            found["native"],
            peer="a native run",
            transport="",
        )
        if flags.proot:
            peer = f"proot {version(flags.proot)}"
            record(
                f"traced: {title}, beside proot",
                unit,
                found["ours"],
                found["proot"],
                peer=peer,
                transport="",
            )
        if flags.baseline:
            added = [
                [
                    traced - native
                    for traced, native in zip(found[side], found["native"], strict=True)
                ]
                for side in ("ours", "baseline")
            ]
            compare_with_baseline(f"time added to {title}", unit, *added)


if __name__ == "__main__":
    main()
