"""Clusters of several machines on one host: each machine is a set of Linux namespaces."""
