"""`etcd` and `kube-apiserver` for controller-runtime's envtest.

Two shell scripts run the store and the API server with those programs' flags. The optional
controllers are tasks of the API server's process.
"""
