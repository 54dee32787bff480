"""Shared process infrastructure: configuration, logging, TLS, gRPC, clock and IDs.

For `pyb.clock`, a context variable gives each in-process cluster its own clock (`clock.py`,
`timers.py`). Objects' timestamps and delays follow it; credentials, heartbeats and timeouts do not.

Each component reports its queues and caches (`rpc/progress.py`). The client's `settle` polls them,
after a watch bookmark, until a round passes without a write.
"""
