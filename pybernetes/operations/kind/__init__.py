"""`pybernetes kind`: kind's command line, config file and node names (docs/kind.md)."""
