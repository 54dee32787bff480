"""The kubelet API over HTTPS, as on a kubelet's port 10250. gRPC shares the port."""
