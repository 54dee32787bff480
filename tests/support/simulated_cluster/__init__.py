"""The real controllers and scheduler on an in-memory API server, in virtual time."""
