"""Finds what is wrong in a cluster, and why: for `pybernetes why`, the console and `pyb.wait`."""
