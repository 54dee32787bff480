"""The decisions of the node autoscaler, made with the scheduler's own filters."""
