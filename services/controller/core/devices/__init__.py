"""The reconcilers of Dynamic Resource Allocation (DRA): ResourceClaims and device taints."""
