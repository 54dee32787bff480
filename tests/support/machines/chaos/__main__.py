"""Runs multi-machine chaos seeds sequentially and keeps the disks of failed runs."""

import argparse
import os
import shutil
import signal
import sys
import tempfile
import time
import traceback
from pathlib import Path

from pybernetes.component import crashes
from pybernetes.testing.robustness.__main__ import parse_seeds
from tests.support.paths import ROOT
from tests.support.requirements import remedy, unmet

from ..ha_cluster import CONTROL_PLANE, ETCD, OURS, STORES
from ..lab import Lab
from .check import CHECKERS, violations
from .run import Plan, Result, run
from .schedule import schedule

CLIENTS = ROOT / ".clients" / "bin"
MACHINES_MAX = 9
SHOWN_MAX = 5
"""The number of violations printed per check."""


def main() -> int:
    """Return 0 if all checks passed, or, with --plant, if the bug was found."""
    arguments = _parser().parse_args()
    signal.signal(signal.SIGTERM, signal.default_int_handler)  # clean up the disks on SIGTERM
    os.environ["PATH"] = f"{CLIENTS}{os.pathsep}{os.environ['PATH']}"
    etcd = ("etcd", "etcdctl") if arguments.store == ETCD else ()
    if missing := unmet("root", "ip", "nft", "kubectl", "busybox", *etcd):
        _echo(f"Chaos on several machines needs more: {remedy(missing)}")
        return 1
    failed = []
    for seed in arguments.seeds:
        _echo(f"Seed {seed}: {arguments.machines} machines, store: {arguments.store}")
        plan = Plan(
            schedule(seed, arguments.seconds, arguments.machines),
            seed,
            arguments.machines,
            arguments.store,
            arguments.transport,
            planted=(arguments.plant,) if arguments.plant else (),
        )
        directory = Path(tempfile.mkdtemp(prefix=f"chaos-{seed}-"))
        try:
            has_passed = _passes(plan, directory)
        except KeyboardInterrupt:
            shutil.rmtree(directory)
            return 130
        if has_passed:
            shutil.rmtree(directory)
        else:
            failed.append(seed)
            _echo(f"Seed {seed} failed. Logs: {directory}/*/data/logs")
    passed = "The planted bug was found." if arguments.plant else "All checks passed."
    _echo(f"Failed seeds: {', '.join(map(str, failed))}" if failed else passed)
    return bool(failed)


def _passes(plan: Plan, directory: Path) -> bool:
    started_s = time.monotonic()
    try:
        with crashes.collecting() as reports, Lab(directory) as lab:
            result = run(plan, lab, _echo)
            crashed = reports()
    # a command failed: continue with the next seed
    except (AssertionError, ExceptionGroup) as error:
        _echo("".join(traceback.format_exception(error)))
        return False
    by_invariant = violations(result.observed)
    _echo(f"  {_summary(result)}; {time.monotonic() - started_s:.0f} s in all")
    for name, texts in by_invariant.items():
        for text in texts[:SHOWN_MAX]:
            _echo(f"  {name} is broken: {text}")
    for report in crashed[:SHOWN_MAX]:
        _echo(report)
    return not crashed and (
        by_invariant.keys() >= set(plan.planted) if plan.planted else not by_invariant
    )


def _summary(result: Result) -> str:
    history = result.observed.history
    failed = sum(bool(each.error) for each in history.api_requests)
    starts = sum(event == "started" for event, _ in history.witnessed)
    after = "no" if result.converged_s is None else f"after {result.converged_s:.1f} s"
    return (
        f"{len(history.api_requests)} requests ({failed} failed), {len(history.writes)} creates,"
        f" {result.rollouts} rollouts, {starts} StatefulSet pod starts; converged: {after}"
    )


def _parser() -> argparse.ArgumentParser:
    parser = argparse.ArgumentParser(prog=f"python -m {__package__}", description=__doc__)
    parser.add_argument("--seeds", type=parse_seeds, default="1", help="a number, or first-last")
    parser.add_argument("--seconds", type=float, default=12, help="of faults, in each run")
    parser.add_argument(
        "--machines",
        type=int,
        choices=range(CONTROL_PLANE, MACHINES_MAX + 1),
        default=CONTROL_PLANE,
        help="those after the third are workers",
    )
    parser.add_argument("--store", choices=STORES, default=OURS)
    parser.add_argument("--runtime", choices=("process",), default="process")
    parser.add_argument("--transport", choices=("h2", "grpcio"), default="")
    parser.add_argument(
        "--plant", choices=("", *CHECKERS), default="", help="a bug that fails this check"
    )
    return parser


def _echo(text: str) -> None:
    sys.stdout.write(text + "\n")
    sys.stdout.flush()


if __name__ == "__main__":
    sys.exit(main())
