"""Reaches a cluster's store, or the external etcd in its place, without the API server."""
