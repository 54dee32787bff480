"""Devices on the node: Dynamic Resource Allocation (DRA) drivers, and device plugins."""
