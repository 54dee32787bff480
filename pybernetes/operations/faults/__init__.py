"""Faults on demand, in the services of a running cluster or in its nodes.

`pybernetes node`, `chaos` and the pytest plugin all inject their faults through this package.
"""
