"""pybernetes-scheduler: assigns pods to the best node, one pod at a time.

Owns: nothing but caches; its decisions are bindings in the API server.
Calls: the API server, to watch Pods and Nodes, to bind, and to report why a pod is pending;
extenders, if its configuration names any.
Never: starts or stops a pod, changes a node, or binds a pod that it does not know to be unbound:
every binding names the pod's uid, and the API server takes only the first.

Below `__main__` and `app`, which wires the parts together, the layers are, from the top:

    metrics, loop            the scheduling loop and its metrics
    follow, bind, preempt    its input from informers, and its two outcomes
    report                   Events, conditions and explanations
    extenders, profiles      users' HTTP services and plugins
    config, settings, core   flags and files; the pure cache, queue and plugins

From 100 nodes on, plugins are vectorised with NumPy, and an event updates one row
(`core/columns/`). A rejected pod is retried only after a change that its plugin's `wakes_on` names.
DRA allocations are stored only in the ResourceClaim's status, before binding (`core/devices/`).

`autoscaler` is an optional second program on top of these layers. It tries placements on its own
cache, and undoes them. `pybernetes/cluster/autoscaler.py` gives it the providers of nodes. Its
state is on the Nodes, and in marker files that the supervisor follows.
"""
