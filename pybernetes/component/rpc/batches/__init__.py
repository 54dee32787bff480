"""Unary calls that share the messages of one stream; see protos/pybernetes/rpc/batches.

No timer waits for a batch to fill. A message carries what the process had ready, so a lone call is
sent at once, and batches grow with the load.
"""

CALLS_MAX = 512
"""The limit on one stream's calls whose results are not sent yet. The server reads no further."""
