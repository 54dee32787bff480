"""The reconcilers of ReplicaSets, Deployments, StatefulSets and DaemonSets."""
