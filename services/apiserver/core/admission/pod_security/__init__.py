"""Pod Security Standards (PSS): the checks of each level.

A *check* takes a pod's metadata and spec, and returns its violation or None. A suffix such as `_27`
marks the variant that applies from Kubernetes 1.27 on; `evaluate` picks the variant for a policy's
version.
"""
