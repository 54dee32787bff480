"""Turns a forked process into a program of a container. `steps.py` has the steps in their order."""
