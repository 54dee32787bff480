"""The process runtime, which needs neither Docker nor containerd. `runtime.py` is its entry.

It runs containers with `pybernetes.engine`, whose docstring explains shims, specs and modes. A run
is one of the engine's `Container`s. The runtime adds what a pod's containers share
(`pod_namespaces.py`), and keeps all of a pod's state in a directory (`files.py`).

A *pause* process holds the PID namespace that a pod's containers share. `network_holder.py` is the
program of a rootless cluster's holder (see `pybernetes.linux.rootless_network`). Without a holder,
the pods of a rootless node share the host's network.
"""
