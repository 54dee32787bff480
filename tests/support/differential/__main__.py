"""`make differential`: plays a range of seeds, and prints the histories that differ."""

import argparse
import asyncio
import os
import re
import shutil
import sys
import tempfile
from collections.abc import Callable, Iterable
from pathlib import Path

import uvloop

from tests.support import kube_apiserver
from tests.support.api_differential import compare as api
from tests.support.catalogue import compare as catalogue
from tests.support.catalogue.verdicts import CLUSTERS
from tests.support.container_differential import compare as containers
from tests.support.node_differential import compare as node
from tests.support.requirements import CNI_PLUGINS, kube_program, remedy, unmet
from tests.support.traffic_differential import compare as traffic

from . import cluster, histories
from .compare import Comparison, Outcome

PARTS = ("api", "controllers", "node", "containers", "traffic", "catalogue")
CONCURRENCY = 60
"""Histories spend most of their time waiting for timers."""


async def run(
    seeds: Iterable[int], directory: Path, report: Callable[[str], object], shrinks: bool = True
) -> int:
    """Report on each seed; return how many differ."""

    async def check(seed: int) -> bool:
        async with slots:
            theme, history = histories.generate(seed)
            is_equal, outcome = await comparison.check(history)
            if not is_equal and shrinks:
                outcome = await comparison.shrink(outcome)
        lines = [f"seed {seed} ({theme}): {_verdict(is_equal, outcome)}"]
        lines += [f"    {step}" for step in outcome.history if not is_equal]
        lines += [f"  {field}: {values}" for field, values in outcome.differences.items()]
        report("\n".join(lines))
        return is_equal

    slots = asyncio.Semaphore(CONCURRENCY)
    async with cluster.both(directory) as (ours, reference):
        comparison = Comparison(ours, reference, CONCURRENCY)
        return (await asyncio.gather(*map(check, seeds))).count(False)


def _verdict(is_equal: bool, outcome: Outcome) -> str:
    if not is_equal:
        return "DIFFERS"
    if outcome.listed:
        return f'ends at the listed difference "{outcome.listed}"'
    return "has a race" if outcome.differences else "equal"


def _what_is_missing(part: str) -> str:
    """Return what to do before a part can run; empty if it can."""
    if part == "containers":
        return remedy(unmet(*containers.REQUIREMENTS))
    if part == "traffic":
        return remedy(unmet(*traffic.REQUIREMENTS))
    if part == "catalogue":
        return remedy(unmet(*catalogue.REQUIREMENTS))
    if part == "node":
        if os.geteuid() == 0 and kube_program("kubelet") and CNI_PLUGINS.is_dir():
            return ""
        return "as root, install containerd and containernetworking-plugins, and set KUBELET"
    if kube_apiserver.controller_manager() and shutil.which("etcd"):
        return ""
    return "install etcd, and set KUBE_CONTROLLER_MANAGER to a kube-controller-manager"


def main() -> int:
    parser = argparse.ArgumentParser()
    parser.add_argument("seeds", help="seeds and ranges of them: 1-100,250")
    parser.add_argument(
        "--of", nargs="+", choices=PARTS, help="what to compare (default: all that can)"
    )
    parser.add_argument("--no-shrink", action="store_true", help="print whole histories")
    parser.add_argument("--logs", type=Path, help="a new directory in which to keep the logs")
    parser.add_argument("--attempts", type=int, default=node.ATTEMPTS, help="for the node")
    parser.add_argument("--bin", type=Path, help="for node and containers: another release's bin/")
    parser.add_argument(
        "--cluster",
        choices=traffic.CLUSTERS,
        default="root",
        help="for traffic: what to compare with the reference",
    )
    arguments = parser.parse_args()
    if not re.fullmatch(r"\d+(-\d+)?(,\d+(-\d+)?)*", arguments.seeds):
        parser.error(f"not seeds: {arguments.seeds}")
    parts = arguments.of or [part for part in PARTS if not _what_is_missing(part)] or PARTS
    for part in parts:
        if advice := _what_is_missing(part):
            parser.error(advice)
    ranges = (part.split("-") for part in arguments.seeds.split(","))
    seeds = [seed for ends in ranges for seed in range(int(ends[0]), int(ends[-1]) + 1)]

    def report(text: str) -> None:
        sys.stdout.write(f"{text}\n")
        sys.stdout.flush()

    with tempfile.TemporaryDirectory() as scratch:
        directory = arguments.logs or Path(scratch)
        failed = 0
        shrinks = not arguments.no_shrink
        for part in parts:
            if part == "catalogue":  # it has no seeds
                results = catalogue.play(catalogue.ENTRIES, CLUSTERS, directory / part)
                failed += catalogue.report_on(results, report)
                continue
            job = (seeds, directory / part, report, shrinks)
            if part == "node":
                count = node.run(*job[:3], arguments.attempts, arguments.bin)
            elif part == "traffic":
                count = traffic.run(*job[:3], arguments.cluster)
            elif part == "containers":
                count = containers.run(seeds, report, arguments.bin)
            else:
                count = api.run(*job) if part == "api" else uvloop.run(run(*job))
            report(f"{part}: {len(seeds)} seeds, {count} differ")
            failed += count
    return int(failed > 0)


if __name__ == "__main__":
    sys.exit(main())
