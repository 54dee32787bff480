"""Bridges exec, attach and port-forward from WebSocket and SPDY clients to a node agent's gRPC.

The API server and a node's own HTTPS API both speak so.
"""
