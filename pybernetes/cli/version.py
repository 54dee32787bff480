"""The command `pybernetes version`."""

import argparse
import platform
import sys

import pybernetes
from pybernetes.machinery import releases

from .arguments import Commands


def add_command(commands: Commands) -> None:
    commands.add("version", _version, "Print the versions of Pybernetes, Kubernetes and Python.")


def _version(arguments: argparse.Namespace) -> int:
    print(f"pybernetes {pybernetes.__version__}")
    print(f"Kubernetes {releases.DEFAULT.name} (emulates {releases.SUPPORTED})")
    print(f"Python {platform.python_version()} on {sys.platform}/{platform.machine()}")
    return 0
