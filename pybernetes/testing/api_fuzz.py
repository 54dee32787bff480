"""Runs the API server's fuzzer (`make fuzz`) under its public name.

The fuzzer itself is in `tests/support/`, so this works only in a checkout of the repository.
"""

import runpy

if __name__ == "__main__":
    runpy.run_module("tests.support.api_fuzz", run_name="__main__", alter_sys=True)
