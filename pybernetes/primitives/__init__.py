"""Building blocks that know nothing of Kubernetes: dataclasses, caches and backoff."""
