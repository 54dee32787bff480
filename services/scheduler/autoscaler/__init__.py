"""The node autoscaler, our counterpart of Cluster Autoscaler: it adds and removes nodes.

It is a separate program, but part of this package because it predicts the scheduler with the
scheduler's own plugins. Its decisions are in `core/autoscaling/`.

It calls the API server, and the providers that create and remove the nodes of each group, which are
passed to `app.start`. It owns the taints of the nodes that it drains. It never binds a pod, and
deletes one only through the Eviction API.
"""
