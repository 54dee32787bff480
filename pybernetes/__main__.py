"""Start `pybernetes`."""

import gc
from collections.abc import Sequence

from pybernetes.cluster import bytecode


def main(argv: Sequence[str] | None = None) -> int:
    """Run one command; return its exit code."""
    bytecode.cache_if_missing()
    bytecode.find_own_modules()
    from pybernetes.cli import main as cli

    gc.freeze()  # so that Python does not search the modules for garbage when it exits
    return cli.main(argv)


if __name__ == "__main__":
    raise SystemExit(main())
