"""Rotates the CAs and the service account key of a running cluster: `pybernetes rotate`.

Each of the three phases is a state on disk; the services only reload files.
"""
