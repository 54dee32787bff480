"""Read requests: get, list and watch, and the resources that are computed on demand."""
