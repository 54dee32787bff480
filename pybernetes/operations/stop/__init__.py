"""`pybernetes down`: stops a cluster (`down`), and deletes its data directory (`purge`)."""
