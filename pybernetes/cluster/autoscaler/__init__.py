"""The node autoscaler: a process that only clusters with a scalable node group run.

It is above the services, because it combines the scheduler's filters, the DaemonSet controller's
rules and the node agent's settings.
"""
