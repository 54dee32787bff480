"""`pybernetes up`: starts a cluster, or changes a running one. Start reading at `up`.

A start has three steps: `preparation`, `supervising` and `readiness`.
"""
