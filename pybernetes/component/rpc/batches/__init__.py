"""Unary calls that share the messages of one stream; see protos/pybernetes/rpc/batches.

Nothing waits for a batch to fill. A message carries what has gathered since the last one was sent,
so a lone call is sent at once, and batches grow with the load.
"""
