"""`pybernetes kind`: kind's command line, config file and node names (docs/kind.md).

Start reading at `create`, which starts a cluster from what `config` has parsed. kind runs its
control plane in pods, but our services are plain processes, for which `mirror_pods` stand in.
"""
