"""Consensus: pysyncobj's Raft on our own log, transport, reads and snapshots.

`library` adapts pysyncobj, `engine` guards it, and `node` is what the rest of the store uses.
"""
