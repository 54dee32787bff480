"""Builds an image from a Dockerfile, on the engine's layers and containers.

`builder.py` sets a build up, and `stages.py` goes through the stages that the target needs. Each
stage starts from another stage or from an image (`bases.py`). The package `core` applies each
instruction to the image's settings. An instruction that changes files also becomes a *step*, for
which `layering.py` makes a layer:

- COPY, ADD and WORKDIR (`copying.py`) read the context or other layers (`selection.py`), and give
  each file its place in the image (`placement.py`). The result is a tar stream (`layer_tar.py`),
  which the store unpacks like any other layer.
- RUN (`running.py`) starts a container with the step's mounts (`run_mounts.py`). `changes.py` turns
  what the container has written into a layer.

A step's key in the cache (`cache.py`) is a hash of the layers below it, its arguments and the
content of the files that it reads. A cached layer is never stale, because a layer's name always
refers to the same content, and files are compared by content, not by modification time.

A step's *origins* are the stages and images that it names with --from. An empty origin is the build
context.
"""
