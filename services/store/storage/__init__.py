"""A member's files: its data directory, the WAL and snapshots."""
