"""Root-cause diagnosis of cluster problems, for `pybernetes why`, the console and `pyb.wait`.

Pure rules run over an indexed snapshot of what the caller may read. The CLI and `pyb.wait` fill it
once; the console keeps it current.

Start with `report`, which reads the cluster and runs the rules of `core/`.
"""
