"""A local cluster: its spec, the plan of its processes, its PKI and its supervisor."""
