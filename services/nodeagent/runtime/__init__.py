"""Container runtimes behind one protocol: process, Docker, CRI and a fake.

Start with `protocol.py`. The methods of every runtime are documented there, in `ContainerRuntime`.
They identify a pod by `uid`, and a container by its `name` in that pod.
"""
