"""`pybernetes console`: a local web server that shows a cluster with the caller's credentials."""
