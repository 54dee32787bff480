"""Ctrl-C at the instant of a fork."""

import signal
import subprocess
import sys

import pytest

INTERRUPTED_FORK = """
import os, signal, sys
from pybernetes.cluster import forks

signal.signal(signal.SIGINT, signal.default_int_handler)  # a background job ignores it
os.register_at_fork(**{sys.argv[1]: lambda: signal.raise_signal(signal.SIGINT)})
try:
    print("child:", forks.wait(forks.fork(lambda: 0)))
except KeyboardInterrupt:
    print("interrupted")
"""


@pytest.mark.parametrize(
    ("hook", "output"),
    [
        ("before", "interrupted"),
        ("after_in_parent", "interrupted"),
        ("after_in_child", f"child: {128 + signal.SIGINT}"),
    ],
)
def test_an_interrupt_in_a_fork_hook_is_not_lost(hook, output):
    command = [sys.executable, "-c", INTERRUPTED_FORK, hook]
    result = subprocess.run(command, capture_output=True, text=True, check=True)
    assert (result.stdout.strip(), result.stderr) == (output, "")
