"""The container runtime that uses a Docker engine.

Start with `runtime.py`. A sandbox is a pause container, whose network, IPC and hostname the pod's
other containers join. Each run is a Docker container of its own.

An `entry` is an item of Docker's list of containers, and a `tree` is the JSON of a request or a
response.
"""
