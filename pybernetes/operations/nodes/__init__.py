"""Adds, removes and resizes the nodes of a running cluster, and lets other nodes join it."""
