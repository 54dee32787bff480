"""Ingress and Gateway API objects → one routing model and their status → a decision per request."""
