"""One agent for thousands of simulated nodes, whose pods do not really run (like KWOK).

Owns the Nodes with its label, their Leases, and the status of their pods. Its state is in the API,
apart from the node faults, so it can crash at any time.

`app.py` wires the parts together. The decisions, and terms such as rule, load, block and boot, are
in `core/simulated/`.
"""
