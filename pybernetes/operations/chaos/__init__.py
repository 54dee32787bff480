"""Chaos testing: a seeded schedule of faults on a running cluster, and a report of the recovery."""
