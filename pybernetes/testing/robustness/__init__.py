"""The store's robustness test: injects faults into real members under load, and checks the history.

`traffic` sends requests, `faults` injects failures, `history` records operations, and `check`
validates them. A `run` combines them from one seed; `python -m pybernetes.testing.robustness` does
many runs.
"""
