"""Builds an image from a Dockerfile, on the engine's layers and containers.

`builder.py` sets a build up, and `stages.py` goes through the stages that the target needs. Each
starts from another stage or from an image (`bases.py`). `core` turns each instruction into new
settings and, if it changes files, into a step. `layering.py` makes the step's layer:

- COPY, ADD and WORKDIR (`copying.py`) read the context or other layers (`selection.py`), and give
  each file its place in the image (`placement.py`). The result is a tar stream (`layer_tar.py`),
  which the store unpacks like any other layer.
- RUN (`running.py`) starts a container with the step's mounts (`run_mounts.py`). `changes.py` turns
  what the container has written into a layer.

A step's key in the cache (`cache.py`) is a hash of the layers below it, its arguments and the
content of the files that it reads. A layer's name never stands for other files, and no
modification time is trusted, so a key never leads to a stale layer.
"""
