"""Plays the interruptions of some seeds, and keeps the files of those that fail. Needs root."""

import argparse
import json
import os
import shutil
import signal
import sys
import traceback
from collections.abc import Callable, Iterable, Iterator
from dataclasses import asdict, dataclass, replace
from functools import partial
from pathlib import Path
from tempfile import mkdtemp

from pybernetes.cluster import forks
from pybernetes.testing.robustness.__main__ import parse_seeds
from tests.support import forked
from tests.support.requirements import remedy, unmet

from . import sandbox
from .cases import Activity, Case, draw
from .play import Player
from .shell import Shell

PROGRAMS = ("newuidmap", "busybox", "ip", "nft", "kubectl", "setsid")
NEEDS = ("root", "namespaces", "user-namespaces", "libseccomp", *PROGRAMS)
PADDING = "PADDING"
"""A long environment variable. The titles of forked services overwrite its memory."""
TMP = "/tmp"
"""Unlike root's $TMPDIR, this directory is open to all users."""


@dataclass(frozen=True, slots=True)
class Outcome:
    failure: str = ""
    value: float = 0
    """What the player has returned."""


def main() -> int:
    """Return 0 if every case has passed."""
    parser = argparse.ArgumentParser(prog=f"python -m {__package__}", description=__doc__)
    parser.add_argument("seeds", type=parse_seeds, nargs="+", help="a number, or first-last")
    parser.add_argument("--jobs", type=int, default=os.cpu_count(), help="cases at a time")
    arguments = parser.parse_args()
    if missing := unmet(*NEEDS):
        parser.error(remedy(missing))
    if PADDING not in os.environ:
        os.environ[PADDING] = " " * forked.TITLE_BYTES_MAX
        os.execv(sys.executable, sys.orig_argv)
    forked.preload()
    os.umask(0o022)
    cases = [draw(seed) for seeds in arguments.seeds for seed in seeds]
    durations_s = _measure(cases, arguments.jobs)

    def play(case: Case, player: Player) -> float:
        return player.play(durations_s[case.activity])

    failed = []
    hits = 0
    for case, outcome in _run_all(cases, play, arguments.jobs):
        print(f"{case}: {outcome.failure or 'ok'}", flush=True)
        hits += bool(outcome.value)
        if outcome.failure:
            failed.append(case.seed)
    misses = len(cases) - len(failed) - hits
    print(f"{len(cases)} seeds, {misses} without a victim, {len(failed)} failed", *sorted(failed))
    return bool(failed)


def _measure(cases: list[Case], jobs: int) -> dict[Activity, float]:
    """Return the duration of each activity, from one undisturbed run."""
    samples = {case.activity: replace(case, victim=None) for case in cases}
    durations_s = {}
    results = list(_run_all(samples.values(), lambda _, player: player.measure(), jobs))
    for case, outcome in results:
        print(f"{case.activity}: {outcome.failure or f'{outcome.value:.2f} s'}", flush=True)
        if outcome.failure:
            sys.exit(f"seed {case.seed} fails without an interruption")
        durations_s[case.activity] = outcome.value
    return durations_s


def _run_all(
    cases: Iterable[Case], act: Callable[[Case, Player], float], jobs: int
) -> Iterator[tuple[Case, Outcome]]:
    """Run each case in a sandbox, and yield it when it has ended."""
    waiting = list(cases)
    running: dict[int, tuple[Case, Path]] = {}
    while waiting or running:
        if waiting and len(running) < jobs:
            case = waiting.pop(0)
            directory = Path(mkdtemp(prefix=f"interruption-{case.seed}-", dir=TMP))
            directory.chmod(0o755)
            play = partial(_play, case, directory, act)
            running[forks.fork(partial(sandbox.run, directory, play))] = case, directory
            continue
        pid, status = os.wait()
        case, directory = running.pop(pid)
        if status != 0:
            yield case, Outcome(failure=f"FAILED: its sandbox has crashed; see {directory}")
            continue
        outcome = Outcome(**json.loads((directory / "outcome.json").read_text()))
        if not outcome.failure:
            shutil.rmtree(directory)  # its mounts have gone with the sandbox
        yield case, outcome


def _play(case: Case, directory: Path, act: Callable[[Case, Player], float]) -> int:
    signal.signal(signal.SIGINT, signal.default_int_handler)  # a background job ignores it
    shell = Shell(directory, case.mode)
    try:
        outcome = Outcome(value=act(case, Player(case, shell)))
    except Exception as error:
        reason = str(error) if isinstance(error, AssertionError) else traceback.format_exc()
        lines = ["FAILED", *shell.story, *reason.splitlines(), f"Files: {directory}"]
        outcome = Outcome(failure="\n    ".join(lines))
    (directory / "outcome.json").write_text(json.dumps(asdict(outcome)))
    return 0


if __name__ == "__main__":
    sys.exit(main())
