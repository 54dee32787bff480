"""Container images without a registry: `pybernetes build`, `load` and `images`.

Start reading at `build`, `loading` or `stored_images`, one for each of these commands. The builder
and the image store themselves are in `pybernetes.engine`.

An *engine* is Docker or Podman. The *user's images* are those that were built without a cluster.
"""
