"""Vectorised scheduling over thousands of nodes; all code that needs NumPy is here.

Plugins define what is right, node by node. Here is the same for all nodes at once.
"""
