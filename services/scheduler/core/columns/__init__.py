"""Vectorised scheduling over thousands of nodes; all code that needs NumPy is here.

The plugins are the per-node reference implementation; this package computes the same results for
all nodes at once.
"""
