"""The gRPC services of the etcd v3 API, which translate between its messages and the store."""
