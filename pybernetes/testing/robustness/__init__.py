"""Robustness tests: inject faults into real store processes under load, and check the history.

`traffic` sends requests, `faults` injects failures, `history` records operations, and `check`
validates them. A `run` combines them from one seed; `python -m pybernetes.testing.robustness` does
many runs.
"""
