"""The store: a replicated, revisioned key space that serves the etcd v3 API.

The store owns all durable state: the Raft log on disk, snapshots, and the key space derived from
them. A cluster has one or more store processes, its members, which connect only to each other. The
store never interprets a value, and never acknowledges a write before a quorum has it on disk.

Below `__main__` and `app`, which wires the parts together, the layers are, from the top:

    metrics, status_http   the plain HTTP endpoints
    servicers              etcd's gRPC services
    backup                 saving and restoring
    member                 founding, joining and running a member
    keyspace               writes, reads, watches and locks
    raft                   consensus and the connections to peers
    storage                the WAL and snapshot files
    config, core           flags; the pure state machine

The pysyncobj library runs elections, and appends, matches and commits every entry, with any number
of members. Our `raft/` package adds fsync, PreVote and flow control, and the log and snapshots are
ours (docs/store.md). Reads use ReadIndex. Membership is replicated state (ADR 14).

Every member applies the same commands to the same state machine (`core/mvcc.py`). It keeps records
in wire format, so that a response only joins bytes (ADR 13). Snapshots are written in the
background.
"""
