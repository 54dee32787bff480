"""`pybernetes up`: starts a cluster, or changes a running one. Start reading at `up`.

A start has three steps: `preparation`, `supervising` and `readiness`.

A *reservation* is a socket that keeps other clusters from taking what this one has chosen, such as
its network. The *owner* is the PID of a process whose exit stops the cluster. `saved` is the spec
on disk, and `spec` the desired one.
"""
