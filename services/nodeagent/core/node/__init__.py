"""Pure logic of the node: registration, status and settings."""
