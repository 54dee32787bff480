"""Runs seeds on the reference and on our sides, and lists where their reports differ."""

from collections.abc import Callable, Iterable, Sequence
from pathlib import Path

from tests.support import odd_hosts
from tests.support.local_cluster import PYBERNETES
from tests.support.suite.namespaces import leave_host

from . import pods, sides
from .known import Difference, is_known

MODES = ("root", "rootless", "traced")
HOSTS = ("usual", *odd_hosts.HOSTS)
REQUIREMENTS = ("containerd", "gcc", "kubectl", "libseccomp", "newuidmap", "setfacl", "setpriv")
SHOWN_MAX = 12


def differences(
    case: pods.Case, mode: str, reference: sides.Report, ours: sides.Report
) -> list[Difference]:
    """Return the differences that the manual does not list."""
    keys = [*{**reference, **ours}]
    if reference["pod outcome"] != ours["pod outcome"]:
        keys = ["pod outcome"]  # all else follows from it
    unequal = [key for key in keys if reference.get(key) != ours.get(key)]
    every = [Difference(key, reference.get(key), ours.get(key)) for key in unequal]
    return [difference for difference in every if not is_known(mode, case, difference)]


def run(seeds: Iterable[int], report: Callable[[str], object], bin: Path | None = None) -> int:
    """Report the seeds that differ in any mode; return their number. A seed chooses its host.

    This thread leaves the host's network for good. `bin` has the commands of another release.
    """
    leave_host()
    program = bin / "pybernetes" if bin else PYBERNETES
    cases = {seed: pods.generate(seed) for seed in seeds}
    reference = sides.run_cases([*cases.values()], "cri")
    differing = set()
    for mode in MODES:
        for index, host in enumerate(HOSTS):
            share = [case for seed, case in cases.items() if seed % len(HOSTS) == index]
            ours = sides.run_cases(share, mode, host, program) if share else {}
            for case in share:
                if unlisted := differences(case, mode, reference[case.name], ours[case.name]):
                    differing.add(case.name)
                    report(_format(f"{case.name} ({mode}, {host} host)", case, unlisted))
    return len(differing)


def _format(title: str, case: pods.Case, unlisted: Sequence[Difference]) -> str:
    lines = [f"{title}: DIFFERS in {len(unlisted)} values", f"    {case}"]
    for key, reference, ours in unlisted[:SHOWN_MAX]:
        lines.append(f"  {key}: {reference!r} on containerd, but {ours!r}")
    return "\n".join(lines)
