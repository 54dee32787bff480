"""The agent's part in `pybernetes node stop`, `pause` and `isolate` (ADR 50).

`enforcer.py` is the state machine, and `power.py` has what it does to the containers.
"""
