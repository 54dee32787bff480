"""Runs a cluster's supervisor as a systemd service."""
