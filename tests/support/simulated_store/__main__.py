"""Runs a range of seeds: `python -m tests.support.simulated_store 0-999`."""

import sys

from tests.support import seeds

from .run import run


def counts(seed: int, *, operator: bool) -> dict[str, int]:
    """Return the numbers of requests by their result, of watch events and of membership changes."""
    outcome = run(seed, has_operator=operator)
    names = ("written", "read", "failed", "unknown", "events", "compacted", "changes")
    return {name: getattr(outcome, name) for name in names}


if __name__ == "__main__":
    sys.exit(seeds.main(counts, operator="change the members, too"))
