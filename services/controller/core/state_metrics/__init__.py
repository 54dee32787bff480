"""Object state as Prometheus metrics, with kube-state-metrics' names, labels and meaning."""
