"""Builds a container's root from real mounts, in its mount namespace. Start with `root.py`.

A *clone* is the descriptor of a copied mount that is not attached anywhere yet. It is made while
the host's paths are reachable, and attached after pivot_root.
"""
