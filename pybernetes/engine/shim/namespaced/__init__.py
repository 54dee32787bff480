"""Builds a container's root from real mounts, in its mount namespace. Start with `root.py`."""
