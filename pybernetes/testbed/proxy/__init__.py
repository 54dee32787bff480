"""The fault proxy: it records what an operator asks of the API server, and injects faults.

`server` accepts the requests, and each becomes a `call`. A *streaming list* is a watch that first
sends one event for each existing object (`sendInitialEvents`).
"""
