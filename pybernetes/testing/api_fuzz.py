"""The released name of the program behind `make fuzz`. It needs a checkout."""

import runpy

if __name__ == "__main__":
    runpy.run_module("tests.support.api_fuzz", run_name="__main__", alter_sys=True)
