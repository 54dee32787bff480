"""Dynamic Resource Allocation (DRA): allocates devices on a node to a pod's ResourceClaims.

Source: Kubernetes staging/src/k8s.io/dynamic-resource-allocation/structured.
"""
