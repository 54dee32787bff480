"""Pod volumes on the node's disk.

Start with `pods.py`, the volume manager. It sets up each volume from its `Content`
(`core/volumes/kinds.py`). `pod_dir` is a pod's directory `volumes/UID`, whose layout is in
`files.py`.

Several nodes can share one host. So a path that a volume names on the *node* may be elsewhere on
the *host* (`node_paths.py`). A traced node cannot chown, so `owners` says whether files get real
owners or ownership records (`pybernetes.engine.host.owner_keeping`).
"""
