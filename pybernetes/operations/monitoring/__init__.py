"""`pybernetes monitoring`: configuration, alert rules and dashboards for Prometheus and Grafana."""
