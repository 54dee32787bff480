"""Object state as Prometheus metrics, with kube-state-metrics' names, labels and meaning.

`exposition` defines the types. Most other modules hold the metric families of some kinds.
"""
