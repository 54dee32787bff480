"""`pybernetes monitoring`: configuration, alert rules and dashboards for Prometheus and Grafana.

The dashboards are generated with Grafana's SDK, and checked in.
"""
