"""The node controllers."""
