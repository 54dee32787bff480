"""Containers without an engine: each is a process under its own shim."""
