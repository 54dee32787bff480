"""The node autoscaler: the scheduler's second program, because it predicts the scheduler.

Owns: the taints of the nodes that it drains.
Calls: the API server, and the providers of node groups, which whoever runs the nodes passes in.
Never: binds a pod, or deletes one except through the Eviction API.
"""
