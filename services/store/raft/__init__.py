"""Consensus: the Raft of the pysyncobj library, on our own log, transport, reads and snapshots.

Three modules wrap each other, and the others help them:

    node      what the rest of the store uses: proposes commands and applies committed ones
    engine    corrects and extends pysyncobj's protocol, without I/O
    library   the only code that touches pysyncobj
"""
