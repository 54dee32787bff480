"""The process runtime, which needs neither Docker nor containerd. `runtime.py` is its entry.

It runs containers with `pybernetes.engine`, where each is a process under its own supervising
process, called its shim.
"""
