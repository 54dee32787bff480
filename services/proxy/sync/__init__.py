"""Keeps the routing table and the DNS zone in sync with the API server, and a copy on disk."""
