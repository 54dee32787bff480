"""The storage layer: the etcd client, the watch caches, and allocation of unique values."""
