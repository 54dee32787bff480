"""The operator test bed: runs an operator behind a fault proxy, and explores its faults."""
