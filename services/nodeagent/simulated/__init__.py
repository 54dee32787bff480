"""One agent for thousands of simulated nodes, whose pods do not really run (like KWOK).

Owns the Nodes with its label, their Leases, and the status of their pods. What it knows is in the
API: it may die at any time.
"""
