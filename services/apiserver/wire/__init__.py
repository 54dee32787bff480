"""Request and response bodies: JSON, YAML and Kubernetes' protobuf."""
