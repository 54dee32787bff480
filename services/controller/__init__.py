"""pybernetes-controller: the controller manager, which runs all controllers in one process.

Owns only the decisions that move the observed state towards the desired state. Each controller is a
pure `reconcile(observed) -> actions` in a directory of `core/`, run by a shared shell.

Calls only the API server. Holds the Lease `kube-controller-manager` while it acts, so only one
replica is active. Losing the Lease, or being killed, only delays work.

Never talks to nodes, runs containers, or keeps state on disk.
"""
