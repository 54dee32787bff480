"""Start `pybernetes`."""

import gc
from collections.abc import Sequence

from pybernetes.cluster import bytecode

YOUNG_OBJECTS_MAX = 50_000
"""The first GC threshold, which services inherit: startup creates little garbage."""


def main(argv: Sequence[str] | None = None) -> int:
    """Run one command; return its exit code."""
    gc.set_threshold(YOUNG_OBJECTS_MAX)
    bytecode.cache_if_missing()
    bytecode.find_own_modules()
    from pybernetes.cli import main as cli

    gc.freeze()  # so that Python does not search the modules for garbage when it exits
    return cli.main(argv)


if __name__ == "__main__":
    raise SystemExit(main())
