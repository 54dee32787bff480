"""Image references, manifests and garbage collection. Pure."""
