"""The Container Runtime Interface (CRI) runtime, for containerd, CRI-O and others.

Start with `runtime.py`. Each run is a container of its own in CRI. `pb` holds CRI's protobuf types;
types without that prefix, such as `ContainerConfig`, are the node agent's own.
"""
