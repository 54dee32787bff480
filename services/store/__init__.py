"""The store: a replicated, revisioned key space that serves the etcd v3 API.

Owns all durable state: the Raft log on disk, snapshots, and the key space derived from them.
Connects only to its own peers. Never interprets a value, and never acknowledges a write before a
quorum of members has it on disk.
"""
