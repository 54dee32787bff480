"""The Dynamic Resource Allocation (DRA) controllers."""
