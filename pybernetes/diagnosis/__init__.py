"""Root-cause diagnosis of cluster problems, for `pybernetes why`, the console and `pyb.wait`."""
