"""Builds an image from a Dockerfile, on the engine's layers and containers.

`builder.py` goes through the stages that the target needs. `core` turns each instruction into new
settings and, if it changes files, into a step. `layering.py` makes the step's layer:

- COPY, ADD and WORKDIR (`copying.py`) read the context or other layers through `files.py`. They
  yield a tar stream, which the store unpacks like any other layer.
- RUN (`running.py`) starts a container. Its changes are the overlay's upper directory, or under
  the tracer what `changes.py` finds.

A step's key in the cache (`cache.py`) is a hash of the layers below it, its arguments and the
content of the files that it reads. A layer's name never stands for other files, and no
modification time is trusted, so a key never leads to a stale layer.
"""
