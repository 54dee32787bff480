"""A seeded simulation of node autoscaling, in virtual time.

The autoscaler, the scheduler, the controllers and the agent of simulated nodes are the real ones.
They share an in-memory API (`simulated_cluster`). A seed gives a history of workloads (`history`),
which `run` plays and then judges.
"""
