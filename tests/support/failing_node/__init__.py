"""Makes one of two nodes fail, on Kubernetes or on our cluster, and observes the effects.

- `clusters.py` starts either cluster, and causes the faults.
- `workload.py` has the pods and Services, and reads what the API says about them.
- `clients.py` connects to them from pods and from outside.
"""
