"""pybernetes-controller: the controller manager, which runs all controllers in one process.

A controller moves the observed state of the cluster towards the desired state. Each has two halves:

- `core/` has its decision, a pure function `reconcile(observed)` that yields actions such as
  `Create` and `Patch`.
- `loops/` has its wiring: which informer events enqueue an object, and an `observe` function that
  gathers the reconciler's inputs from the caches.

`shell.py` connects the halves, whose files have the same name if they match one to one. To see a
whole controller, read `core/workloads/replicaset.py` and `loops/workloads/replicaset.py`. To find
the counterpart of a Go function of Kubernetes, search for its name: docstrings give it after
"Kubernetes:". They mark deviations with "Differs:".

The process calls only the API server, and keeps nothing on disk. It holds the Lease
`kube-controller-manager` while it acts, so only one replica is active. Losing the Lease, or being
killed, only delays work.

Below `__main__` and `app`, which wires the parts together, the layers are, from the top:

    loops                              what each controller observes, and what enqueues a key
    metrics, state_metrics, servicer   read-only endpoints
    shell                              queue, observe, reconcile, perform
    caches, discovery, perform         reads from the API server, and writes to it
    config, core                       flags; the pure reconcilers

The caches index owners and dependents. The pause between two reconciles of an object grows with the
number of objects that it owns, so that a burst of their changes is handled in a few batches.

Automatic rollback is a step before each workload reconciler, imported on first use
(`core/workloads/rollback.py`, ADR 37). Each transition of its state machine is one conditional
write.

The Job controller records a pod's outcome, then removes its finalizer, then counts it, so a crash
never miscounts (`core/batch/`).

For a PVC, the scheduler selects a node, the controller creates the PV, and that node's agent
creates and deletes the directory (`core/storage/`). Clones and snapshots are PVs that the agent
fills before they are bound. The snapshot controller is imported when its CRDs appear.
"""
