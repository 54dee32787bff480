"""Rotates the CAs and the service account key of a running cluster: `pybernetes rotate`."""
