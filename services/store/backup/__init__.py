"""Saves and restores backups, with or without a quorum."""
