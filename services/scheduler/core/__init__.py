"""The scheduler's pure logic: chooses a node for a pod, without I/O.

Start with `framework`, which has the types that all modules share, and then `schedule`.
"""
