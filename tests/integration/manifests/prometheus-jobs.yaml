# Kubernetes discovery of the components' Services and the nodes, for test_prometheus.py.
scrape_configs:
- job_name: control-plane
  scheme: https
  tls_config: &tls {ca_file: ca.crt}
  authorization: &account {credentials_file: token}
  kubernetes_sd_configs:
  - role: endpoints
    api_server: https://127.0.0.1:6443
    tls_config: *tls
    authorization: *account
    namespaces: {names: [default, kube-system]}
  relabel_configs:
  - {source_labels: [__meta_kubernetes_endpoint_port_name], regex: https|https-metrics, action: keep}
  - {source_labels: [__meta_kubernetes_service_name], target_label: job}
  - {source_labels: [job], regex: kubernetes, replacement: kube-apiserver, target_label: job}
- job_name: kubelet
  scheme: https
  tls_config: *tls
  authorization: *account
  kubernetes_sd_configs:
  - {role: node, api_server: "https://127.0.0.1:6443", tls_config: *tls, authorization: *account}
