"""Runs chaos seeds sequentially and keeps the logs of failed runs."""

import argparse
import os
import shutil
import signal
import sys
import tempfile
from collections.abc import Iterator, Sequence
from pathlib import Path

from pybernetes.cluster.spec import ClusterError
from pybernetes.component import crashes
from pybernetes.operations.chaos.report import format_table
from pybernetes.operations.chaos.schedule import DISK, KILL, NODE_KINDS
from pybernetes.operations.faults.service_faults import SUPERVISOR
from pybernetes.testing.robustness.__main__ import parse_seeds
from tests.support.requirements import remedy, unmet

from .check import CHECKERS, violations
from .run import Plan, Result, run

SHOWN_MAX = 5
"""The number of violations printed per invariant."""


def main() -> int:
    """Return 0 if nothing crashed and all invariants held or, with --plant, the bug was found."""
    arguments = _parser().parse_args()
    signal.signal(signal.SIGTERM, signal.default_int_handler)  # clean up the cluster on SIGTERM
    results = []
    failed = []
    planted = (arguments.plant,) if arguments.plant else ()
    if missing := unmet("docker" if arguments.runtime == "docker" else "busybox"):
        _echo(f"RUNTIME={arguments.runtime} needs more: {remedy(missing)}")
        return 1
    has_pod_networks = os.geteuid() == 0 or arguments.rootless_network != "host"
    for seed in arguments.seeds:
        plan = Plan(
            seed,
            arguments.seconds,
            arguments.runtime,
            planted=planted,
            transport=arguments.transport,
            rootless_network=arguments.rootless_network,
            node_kinds=NODE_KINDS if has_pod_networks else (),
        )
        note = "" if DISK in plan.kinds else " (not root: the disk is not filled)"
        if not plan.disk_stall_s:
            note += f" (the disk is not stalled: {remedy(unmet('loop-device'))})"
        if not has_pod_networks:
            note += " (no node faults: pods share the host's network)"
        _echo(f"Seed {seed}: 3 stores, 2 nodes, {plan.seconds:g} s of faults{note}")
        directory = Path(tempfile.mkdtemp(prefix=f"chaos-{seed}-"))
        try:
            with crashes.collecting() as reports:
                results.append(result := run(plan, directory, _echo))
                crashed = reports()
        except ClusterError as error:
            _echo(f"{error}\nSeed {seed} failed; see {directory}")
            return 1
        except KeyboardInterrupt:
            shutil.rmtree(directory)
            return 130
        by_invariant = violations(result.history)
        _echo("\n".join((_verdict(result, by_invariant), *crashed[:SHOWN_MAX])))
        if not crashed and ((arguments.plant in by_invariant) if planted else not by_invariant):
            shutil.rmtree(directory)
        else:
            failed.append(seed)
            _echo(f"Seed {seed} failed. Logs: {directory / 'logs'}")
    _echo("\n" + _summary(results))
    passed = "The planted bug was found." if planted else "All invariants held."
    _echo(f"Failed seeds: {', '.join(map(str, failed))}" if failed else passed)
    return bool(failed)


def _parser() -> argparse.ArgumentParser:
    parser = argparse.ArgumentParser(prog=f"python -m {__package__}", description=__doc__)
    parser.add_argument("--seeds", type=parse_seeds, default="1", help="a number, or first-last")
    parser.add_argument("--seconds", type=float, default=60, help="of faults, in each run")
    parser.add_argument("--runtime", choices=("process", "docker"), default="process")
    parser.add_argument("--transport", choices=("h2", "grpcio"), default="")
    parser.add_argument("--rootless-network", choices=("host", "isolated"), default="")
    parser.add_argument(
        "--plant", choices=("", *CHECKERS), default="", help="a bug that breaks this invariant"
    )
    return parser


def _verdict(result: Result, by_invariant: dict[str, list[str]]) -> str:
    history = result.history
    after = "no" if result.converged_s is None else f"after {result.converged_s:.1f} s"
    lines = [
        f"  {len(history.writes)} API writes, {len(history.entries)} guestbook entries,"
        f" {result.jobs} Jobs, {result.rollouts} rollouts, {result.bad_releases} bad releases,"
        f" {result.force_deletions} force deletions; converged: {after}"
    ]
    if history.stall_requests:
        lines.append(f"  {len(history.stall_requests)} Service and DNS requests around the stall")
    if overlaps := sum(event == "ordinal-twice" for event, _ in history.witnessed):
        lines.append(
            f"  a StatefulSet's pod started beside another of its ordinal: {overlaps} times"
        )
    lines += [f"  last to converge: {text}" for text in history.last_awaited[:SHOWN_MAX]]
    for name, texts in by_invariant.items():
        lines += [f"  {name} is broken: {text}" for text in texts[:SHOWN_MAX]]
    return "\n".join(lines)


def _summary(results: Sequence[Result]) -> str:
    requests = {
        "API": [each for result in results for each in result.history.api_requests],
        "HTTP": [each for result in results for each in result.history.http_requests],
    }
    lines = [format_table([each for result in results for each in result.outcomes], requests)]
    if refused := sorted(each for result in results for each in _refusals_s(result)):
        lines.append(
            f"A killed proxy refused connections for {refused[len(refused) // 2]:.2f} s (median),"
            f" {refused[-1]:.2f} s at most; {len(refused)} kills while the supervisor ran."
        )
    if converged := [each.converged_s for each in results if each.converged_s is not None]:
        lines.append(f"Converged at most {max(converged):.1f} s after the last fault.")
    return "\n".join(lines)


def _refusals_s(result: Result) -> Iterator[float]:
    """Yield, for each kill of a supervised proxy, the time until a connection succeeded."""
    unsupervised = [each for each in result.outcomes if each.fault.target == SUPERVISOR]
    for kill in result.outcomes:
        if (kill.fault.kind, kill.fault.target) != (KILL, "proxy"):
            continue
        later = [each for each in result.history.connects if each.started_s > kill.ended_s]
        first = next((each for each in later if not each.error), None)
        if first is not None and not any(
            each.started_s <= first.started_s and kill.started_s <= each.recovered_s
            for each in unsupervised
        ):
            yield 0.0 if first is later[0] else first.started_s - kill.started_s


def _echo(text: str) -> None:
    sys.stdout.write(text + "\n")
    sys.stdout.flush()


if __name__ == "__main__":
    sys.exit(main())
