"""Enforces NetworkPolicies. `trigger.py` imports the rest when the first policy appears."""
