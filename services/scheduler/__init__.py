"""pybernetes-scheduler: assigns pods to the best node, one pod at a time.

Owns: nothing but caches; its decisions are bindings in the API server.
Calls: the API server, to watch Pods and Nodes, to bind, and to report why a pod is pending;
extenders, if its configuration names any.
Never: starts or stops a pod, changes a node, or binds a pod that it does not know to be unbound:
every binding names the pod's uid, and the API server takes only the first.

    follow/ ─▶ core/cluster (nodes and their pods) ──────┐
          └──▶ core/queue (pods without a node) ──▶ core/decide ─▶ bind/, or preempt ─▶ report/

A crash at any line loses nothing: after the start both caches are read again.
"""
