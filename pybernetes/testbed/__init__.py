"""The operator test bed: the engine beneath the pytest plugin and `pybernetes explore`.

It runs a user's operator on the host, against a test cluster. The *fault proxy* stands between the
operator and the API server: it logs each request, and injects faults (ADR 38).

- `operator` and `launch` run the operator; `proxy/` is the fault proxy.
- `explore/` is the *explorer*, which repeats a scenario with one fault in each run.
- `directory` and `kuttl/` read scenarios from files, and `deploy` reads the operator's manifests.
- `host` and `clusters` provide the test clusters.
- `snapshot` saves a cluster's store, from which copies of the cluster start on their own networks.
- `rewinding` undoes a test's changes where it can, so that the cluster can be used again.
- `core/` has the pure logic: fault plans, the comparison of runs, and findings.

The explorer's words, in `explore/`, `core/` and `kuttl/`:

- A *scenario* is a series of *steps*, such as creating and deleting a custom resource. Step 0
  starts the operator.
- A *run* performs the scenario once, in a cluster of its own.
- An *undisturbed* run has no fault. Such runs define the right result, the *reference*. A *race* is
  something on which they disagree.
- A *plan* is one fault to inject, and an *attempt* is a run with a plan. The fault *fires* if the
  run reaches the point where it is injected.
- A plan whose attempt differs from the reference is a *suspect*, until a repetition confirms it.
- A *control* is an undisturbed run that waits as long as a failing attempt, to show what changes by
  the mere passing of time.
- A *finding* is one bug: a race, or the plans that fail for the same cause.
"""
