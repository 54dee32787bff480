"""Kubernetes' rules that several services apply, such as taints and quotas (component-helpers)."""
