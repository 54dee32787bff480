"""Automatic rollback in virtual time: each seeded history runs with the feature on, and off.

The workload controllers, the scheduler, and the API server's rules for workloads are real. The
nodes model an application that needs a database, and the HPA is a client that scales.
"""
