"""Serves CRDs as they are created, updated and deleted."""
