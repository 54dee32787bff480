"""Clients of what the API server calls: node agents, pods, Services and webhooks."""
