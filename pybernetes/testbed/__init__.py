"""The operator test bed: the engine beneath the pytest plugin and `pybernetes explore`.

It runs a user's operator against a test cluster, behind a proxy that can inject faults (ADR 38).

- `operator` and `launch` run the operator; `proxy/` records its requests and injects the faults.
- `explore/` repeats a scenario with one fault in each run. Runs without faults define the right
  result.
- `directory` and `kuttl/` read scenarios from files, and `deploy` reads the operator's manifests.
- `host` and `clusters` provide the test clusters.
- `snapshot` saves a cluster's store, from which copies of the cluster start on their own networks.
- `rewinding` undoes a test's changes where it can, so that the cluster can be used again.
- `core/` has the pure logic: fault plans, the comparison of runs, and findings.
"""
