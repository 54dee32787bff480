"""`etcd` and `kube-apiserver` for controller-runtime's envtest."""
