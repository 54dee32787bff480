"""Enforces the network's part of node faults (ADR 50)."""
