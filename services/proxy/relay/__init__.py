"""The TCP and UDP data plane: listens on Service addresses, and copies bytes to backends."""
