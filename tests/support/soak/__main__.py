"""Runs the soak test: repeats upgrades, rotations and restarts, and checks for resource leaks."""

import argparse
import os
import shutil
import sys
import tempfile
from pathlib import Path
from statistics import median

from tests.support.paths import ROOT

from .judge import Verdict
from .run import LIFETIME_S, Result, run

CLIENTS = ROOT / ".clients" / "bin"


def main() -> int:
    """Return 0 if all activities succeeded and no leak was detected."""
    parser = argparse.ArgumentParser(prog=f"python -m {__package__}", description=__doc__)
    parser.add_argument("--minutes", type=float, default=10, help="duration (default 10)")
    minutes = parser.parse_args().minutes
    if not minutes > 0:
        parser.error("--minutes: must be greater than 0")
    os.environ["PATH"] = f"{CLIENTS}{os.pathsep}{os.environ['PATH']}"
    if missing := [name for name in ("kubectl", "helm") if shutil.which(name) is None]:
        parser.error(f"{' and '.join(missing)} not found: run `make clients`")
    directory = Path(tempfile.mkdtemp(prefix="soak-"))
    result = run(minutes * 60, directory, _echo)
    _echo(report(result))
    if result.problems:
        _echo(f"Logs: {directory / 'cluster' / 'logs'}")
        return 1
    shutil.rmtree(directory)
    return 0


def report(result: Result) -> str:
    """Return the summary tables and the verdict."""
    lines = ["", f"{'activity':28}{'times':>6}{'median s':>10}{'slowest s':>11}"]
    for name, durations_s in result.durations_s.items():
        if durations_s:
            lines.append(
                f"{name:28}{len(durations_s):6}{median(durations_s):10.1f}{max(durations_s):11.1f}"
            )
    lines += [
        f"{result.certificates} API server certificates and {result.tokens} service account"
        f" tokens were used; each was valid for {LIFETIME_S} s.",
        "",
        f"{'process or directory':22}{'measure':18}{'maximum in each third':>27}  verdict",
    ]
    trends = result.trends
    for (subject, measure), trend in trends.items():
        peaks = "".join(f"{peak:9.1f}" for peak in trend.peaks)
        lines.append(f"{subject:22}{measure:18}{peaks:>27}  {trend.verdict}")
    if any(trend.verdict is Verdict.TOO_SHORT for trend in trends.values()):
        passed = "Everything worked. The run was too short to find leaks."
    else:
        passed = "Everything worked, and nothing grows."
    return "\n".join([*lines, "", *(result.problems or [passed])])


def _echo(text: str) -> None:
    sys.stdout.write(text + "\n")
    sys.stdout.flush()


if __name__ == "__main__":
    sys.exit(main())
