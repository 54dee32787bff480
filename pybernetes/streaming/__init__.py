"""Bridges exec, attach and port-forward from WebSocket and SPDY clients to a node agent's gRPC.

Both the API server and a node's own HTTPS API use this bridge.
"""
