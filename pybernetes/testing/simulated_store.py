"""Runs the store's deterministic simulation (`make simulation`) under its public name.

The simulation itself is in `tests/support/`, so this works only in a checkout of the repository.
"""

import runpy

if __name__ == "__main__":
    runpy.run_module("tests.support.simulated_store", run_name="__main__", alter_sys=True)
