"""pybernetes-controller: the controller manager, which runs all controllers in one process.

Owns only the decisions that move the observed state towards the desired state. Each controller is a
pure `reconcile(observed) -> actions` in a directory of `core/`, run by a shared shell.

Calls only the API server. Holds the Lease `kube-controller-manager` while it acts, so only one
replica is active. Losing the Lease, or being killed, only delays work.

Never talks to nodes, runs containers, or keeps state on disk.

Below `__main__` and `app`, which wires the parts together, the layers are, from the top:

    loops                              what each controller observes, and what enqueues a key
    metrics, state_metrics, servicer   read-only endpoints
    shell                              queue, observe, reconcile, perform
    caches, discovery, perform         reads from the API server, and writes to it
    config, core                       flags; the pure reconcilers

The caches index owners and dependents. The requeue delay grows with the number of owned objects,
which batches their changes.

Automatic rollback is a step before each workload reconciler, imported on first use
(`core/workloads/rollback.py`, ADR 37). Each transition of its state machine is one conditional
write.

The Job controller records a pod's outcome, then removes its finalizer, then counts it, so a crash
never miscounts (`core/batch/`).

For a PVC, the scheduler selects a node, the controller creates the PV, and that node's agent
creates and deletes the directory (`core/storage/`). Clones and snapshots are PVs that the agent
fills before they are bound. The snapshot controller is imported when its CRDs appear.
"""
