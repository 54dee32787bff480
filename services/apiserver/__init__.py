"""The API server: the Kubernetes API over REST and gRPC, on any etcd v3 store.

Owns the API semantics: authorization, object schemas, writes and watches. Calls the store (etcd v3)
and, for kubectl's streams, node agents. Holds no state outside the store: its caches are rebuilt at
every start. It never starts containers or forwards packets, and creates no objects on its own
except the system objects in `bootstrap.py`.
"""
