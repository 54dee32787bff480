"""The reconcilers: pure functions, without I/O or a clock.

A module's `reconcile` takes its `Observed`, and yields actions (see `actions.py`). Each action is
performed before the generator resumes, so a failed write ends the reconcile. A helper may yield
actions and also return a value to its `yield from`.
"""
