"""`etcd` and `kube-apiserver` for controller-runtime's envtest.

envtest starts these two programs for a Go test, and polls them until they are healthy. Here, two
shell scripts run the store and the API server with those programs' flags. The optional controllers
are tasks of the API server's process.
"""
