"""Requests and responses, and their bodies in JSON, YAML and Kubernetes' protobuf."""
