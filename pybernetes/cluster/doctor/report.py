"""Runs the checks of `pybernetes doctor`, and prints their results."""

import argparse


def run(arguments: argparse.Namespace) -> int:
    """Print all checks; return the exit code."""
    raise NotImplementedError
