"""Cluster DNS: answers for Services and pods, and forwarding of other names."""
