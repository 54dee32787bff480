"""`pybernetes doctor`: checks what the host allows, and whether a cluster works on it."""
