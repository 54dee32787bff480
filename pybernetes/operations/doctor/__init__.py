"""`pybernetes doctor`: checks the host's capabilities and whether a cluster works on it."""
