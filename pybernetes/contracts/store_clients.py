"""How the store recognizes our API server among its clients."""

API_SERVER_USER = "kube-apiserver-etcd-client"
"""The common name of the API server's client certificate, as kubeadm names it."""
