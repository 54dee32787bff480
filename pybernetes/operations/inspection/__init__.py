"""`pybernetes status` and `pybernetes logs`: what a cluster's processes are doing."""
