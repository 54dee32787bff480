"""The operator test bed: runs an operator behind a fault proxy, and explores its faults.

The proxy injects one fault per run, and undisturbed runs define the right result (ADR 38). Plans,
comparison and findings are pure (`core/`).

A copy of a test cluster starts from the store's records, with their addresses moved to its networks
(`host.py`). A used cluster is rewound through its store if its changes allow that (`rewinding.py`).
"""
