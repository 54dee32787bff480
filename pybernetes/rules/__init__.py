"""Kubernetes' rules that several services apply, such as taints and quotas (component-helpers).

Some modules take JSON trees, and others the typed objects of `pybernetes.api`. Those are annotated
as `Any`, because this package may not import that one.
"""
