"""CSI on the node: driver registration and volume mounting."""
