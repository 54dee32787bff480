"""Groups of flags, and the reading of configuration files."""
