"""Dynamic Resource Allocation (DRA) on the node: drivers, and preparing devices for pods."""
