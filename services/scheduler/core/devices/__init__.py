"""Dynamic Resource Allocation (DRA): allocates devices on a node to a pod's ResourceClaims.

Start with `inventory`, which the plugin calls. `allocate` searches the devices of one node.

Source: Kubernetes staging/src/k8s.io/dynamic-resource-allocation/structured.
"""
