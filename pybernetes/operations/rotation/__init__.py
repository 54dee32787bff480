"""Rotates the CAs and the service account key of a running cluster: `pybernetes rotate`.

Each phase is a state on disk (see `cluster.pki.phases`); the services only reload files. Start
reading at `procedure`.
"""
