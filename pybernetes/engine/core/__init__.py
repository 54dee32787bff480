"""Image references, manifests, configs and logins. Pure."""
