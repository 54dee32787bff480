"""The pod workers of this node, one task for each pod."""
