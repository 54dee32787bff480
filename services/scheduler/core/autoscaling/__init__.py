"""The decisions of the node autoscaler, made with the scheduler's own filters.

`scale_up` and `scale_down` plan in a `simulation`, which also defines when pods are "similar".
"""
