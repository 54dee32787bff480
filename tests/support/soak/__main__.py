"""Runs the soak test: checks for crashes and leaks under a mixed workload, then under overload."""

import argparse
import os
import shutil
import sys
import tempfile
from pathlib import Path
from statistics import median

from tests.support.paths import ROOT
from tests.support.requirements import remedy, unmet

from . import overload
from .judge import SAMPLES_MIN, Verdict
from .run import ROUNDS, Result, run

CLIENTS = ROOT / ".clients" / "bin"


def main() -> int:
    """Return 0 if all activities succeeded and no crash or leak was detected."""
    parser = argparse.ArgumentParser(prog=f"python -m {__package__}", description=__doc__)
    parser.add_argument("--minutes", type=float, default=10, help="of mixed workload (default 10)")
    parser.add_argument("--overload-minutes", type=float, default=5, help="of overload (default 5)")
    parser.add_argument("--runtime", choices=("process", "docker"), default="process")
    parser.add_argument("--transport", choices=("h2", "grpcio"), default="")
    arguments = parser.parse_args()
    durations = (arguments.minutes, arguments.overload_minutes)
    if not (all(minutes >= 0 for minutes in durations) and any(durations)):
        parser.error("--minutes, --overload-minutes: must not be negative, or both 0")
    os.environ["PATH"] = f"{CLIENTS}{os.pathsep}{os.environ['PATH']}"
    if arguments.minutes:
        if missing := unmet(
            "helm", "busybox", *(["docker"] if arguments.runtime == "docker" else [])
        ):
            parser.error(f"missing {' and '.join(missing)}: {remedy(missing)}")
        if not _run_mixed(arguments.minutes * 60, arguments.runtime, arguments.transport):
            return 1
    overload_s = arguments.overload_minutes * 60
    if overload_s and not _run_overload(overload_s, arguments.transport):
        return 1
    return 0


def _run_mixed(seconds: float, runtime: str, transport: str) -> bool:
    """Return whether the mixed workload passed."""
    directory = Path(tempfile.mkdtemp(prefix="soak-"))
    result = run(seconds, directory, _echo, runtime, transport)
    _echo(report(result))
    if result.problems:
        lines = (",".join(map(str, (*key, *values))) for key, values in result.samples.items())
        (samples := directory / "samples.csv").write_text("\n".join(lines) + "\n")
        _echo(f"Logs: {directory / 'cluster' / 'logs'}\nMeasurements: {samples}")
        return False
    shutil.rmtree(directory)
    return True


def _run_overload(seconds: float, transport: str) -> bool:
    """Return whether the overload phase passed."""
    directory = Path(tempfile.mkdtemp(prefix="soak-"))
    result = overload.run(seconds, directory, _echo, transport=transport)
    _echo(result.report())
    if result.problems:
        _echo(f"Logs: {directory / 'cluster' / 'logs'}")
        return False
    shutil.rmtree(directory)
    return True


def report(result: Result) -> str:
    """Return the summary tables and the verdict."""
    lines = ["", f"{'activity':28}{'times':>6}{'median s':>10}{'slowest s':>11}"]
    for name, durations_s in result.durations_s.items():
        lines.append(
            f"{name:28}{len(durations_s):6}{median(durations_s):10.1f}{max(durations_s):11.1f}"
        )
    lines += [f"{name:28}{count:6}" for name, count in result.counts.items()]
    lines += ["", f"{'process or directory':22}{'measure':12}{'high in each quarter':>32}  verdict"]
    trends = {key[1:]: trend for key, trend in result.trends.items() if key[0] == ROUNDS}
    for (subject, measure), trend in trends.items():
        peaks = "".join(f"{peak:8.1f}" for peak in trend.peaks)
        lines.append(f"{subject:22}{measure:12}{peaks:>32}  {trend.verdict}")
    if any(trend.verdict is Verdict.TOO_SHORT for trend in trends.values()):
        passed = f"Everything worked. Finding slow leaks needs a run of {SAMPLES_MIN} rounds."
    else:
        passed = "Everything worked, and nothing grows."
    return "\n".join([*lines, "", *(result.problems or [passed])])


def _echo(text: str) -> None:
    sys.stdout.write(text + "\n")
    sys.stdout.flush()


if __name__ == "__main__":
    sys.exit(main())
