"""The key space as clients use it: writes, reads, watches, locks and elections."""
