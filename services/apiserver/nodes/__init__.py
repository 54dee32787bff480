"""The API server's clients of node agents: logs, exec, port-forward, proxy and metrics."""
