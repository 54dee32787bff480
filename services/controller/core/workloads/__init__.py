"""The reconcilers of ReplicaSets, Deployments, StatefulSets and DaemonSets.

A reconciler's *owner* is the workload that it reconciles. The `rollback` modules add automatic
rollback, which Kubernetes does not have; `rollback.py` explains it and defines its terms.
"""
