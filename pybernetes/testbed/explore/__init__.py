"""The explorer behind `pybernetes explore` and `pyb.explore`; `engine` has the overview.

`pybernetes.testbed` defines the explorer's words.
"""
