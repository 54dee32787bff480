"""Vectorised scheduling over thousands of nodes; all code that needs NumPy is here.

The plugins are the per-node reference implementation; this package computes the same results for
all nodes at once. Start with `decide.py`. The modules share these terms:

- The table (`table.py`) gives each node a row number. A column is an array with a value per row.
- A code is a small integer that stands for a value, such as a zone's name, in an array.
- A plugin's form (`form.py`) is its vectorised version.
"""
