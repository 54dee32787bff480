"""Start `pybernetes`."""

import gc
from collections.abc import Sequence

from pybernetes import own_process


def main(argv: Sequence[str] | None = None) -> int:
    """Run one command; return its exit code."""
    own_process.claim()
    from pybernetes.cli import main as cli

    gc.freeze()  # so that Python does not search the modules for garbage when it exits
    return cli.main(argv)


if __name__ == "__main__":
    raise SystemExit(main())
