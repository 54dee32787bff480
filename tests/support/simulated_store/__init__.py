"""Deterministic simulation of store clusters: one thread, virtual time, one seed.

The members are the real ones, from their log to their watch streams; only time, disk and network
are simulated. A run draws faults and requests from its seed, and checks the store's invariants
after every step.
"""
