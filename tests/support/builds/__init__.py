"""Builds generated Dockerfiles with BuildKit and with `pybernetes build`, and compares them."""
