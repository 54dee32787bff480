"""The released name of the program behind `make simulation`. It needs a checkout."""

import runpy

if __name__ == "__main__":
    runpy.run_module("tests.support.simulated_store", run_name="__main__", alter_sys=True)
