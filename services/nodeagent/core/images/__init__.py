"""When a node uses, may use and removes images. Pure."""
