"""Plays some or all entries of the catalogue, and prints their verdicts."""

import argparse
import sys
import tempfile
from pathlib import Path

from tests.support.requirements import remedy, unmet

from . import compare
from .bugs import TOPICS
from .verdicts import CLUSTERS


def main() -> int:
    entries_by_name = {**TOPICS, **{entry.name: [entry] for entry in compare.ENTRIES}}
    parser = argparse.ArgumentParser()
    parser.add_argument("names", nargs="*", help="topics and entries (default: all)")
    parser.add_argument("--on", nargs="+", choices=CLUSTERS, default=CLUSTERS, help="the clusters")
    parser.add_argument("--verbose", action="store_true", help="print every failure and event")
    parser.add_argument("--logs", type=Path, help="a new directory in which to keep the logs")
    arguments = parser.parse_args()
    if unknown := set(arguments.names) - entries_by_name.keys():
        parser.error(f"neither a topic nor an entry: {', '.join(sorted(unknown))}")
    if advice := remedy(unmet(*compare.REQUIREMENTS)):
        parser.error(advice)
    named = {entry for name in arguments.names or TOPICS for entry in entries_by_name[name]}
    entries = [entry for entry in compare.ENTRIES if entry in named]
    with tempfile.TemporaryDirectory() as scratch:
        results = compare.play(entries, arguments.on, arguments.logs or Path(scratch))
    wrong_count = compare.report_on(results, print, is_verbose=arguments.verbose)
    return int(wrong_count > 0)


if __name__ == "__main__":
    sys.exit(main())
