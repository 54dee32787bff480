"""Runs one of our modules as a program, with the process-wide settings of `own_process`.

Otherwise `python -m pybernetes.launcher MODULE ...` is the same as `python -m MODULE ...`.
"""

import runpy
import sys

from pybernetes import own_process

if __name__ == "__main__":
    own_process.claim()
    del sys.argv[0]
    runpy.run_module(sys.argv[0], run_name="__main__", alter_sys=True)
