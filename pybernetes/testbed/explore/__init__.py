"""The explorer behind `pybernetes explore` and `pyb.explore`; `engine` has the overview.

It runs a scenario against an operator once for each single fault, and compares the results with
those of runs without faults.
"""
