"""pybernetes-scheduler: assigns pods to the best node, one pod at a time.

The scheduler watches pods and nodes, and keeps them in a cache (`core/cluster.py`). Pending pods
wait in a queue (`core/queue.py`). `loop.py` takes each through kube-scheduler's two cycles:

1. The scheduling cycle filters and scores the nodes with the plugins (`core/schedule.py`). The pod
   is then "assumed" on the best node: the cache counts it there before the API server knows.
2. The binding cycle binds its volumes and devices, and then the pod (`bind/`). It runs in the
   background, while the next pods are scheduled.

If no node fits, the pod may preempt others (`preempt.py`). It is then "nominated" for their node
until they are gone (`core/nominations.py`). An unschedulable pod is retried after a change that the
rejecting plugin's `wakes_on` names. To find the counterpart of a Go function of kube-scheduler,
search for its name: docstrings give it after "Kubernetes:". They mark deviations with "Differs:".

The scheduler owns nothing but caches. It calls the API server, and extenders if any are configured.
It never starts a pod or changes a node. Nor can it bind a pod twice: every binding names the pod's
uid, and the API server takes only the first.

Below `__main__` and `app`, which wires the parts together, the layers are, from the top:

    metrics, loop            the scheduling loop and its metrics
    follow, bind, preempt    its input from informers, and its two outcomes
    report                   Events, conditions and explanations
    extenders, profiles      users' HTTP services and plugins
    config, settings, core   flags and files; the pure cache, queue and plugins

In a "large" cluster, from 100 nodes on, the plugins run on NumPy arrays with one row per node
(`core/columns/`). DRA allocations are stored only in the ResourceClaim's status, before binding
(`core/devices/`).

`autoscaler` is the cluster autoscaler, an optional second program on top of these layers. It tries
placements on its own cache, and undoes them. `pybernetes/cluster/autoscaler.py` gives it the
providers of nodes. Its state is on the Nodes, and in marker files that the supervisor follows.
"""
