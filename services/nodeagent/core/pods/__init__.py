"""Pure logic of the pod lifecycle: desired state, observed state, and the next actions."""
