"""The `pybernetes` command line: one module for each command."""
