"""Pod volumes on the node's disk."""
