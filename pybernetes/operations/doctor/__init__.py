"""`pybernetes doctor`: checks the host's capabilities and whether a cluster works on it.

A host restriction is a cause and its fix. `doctor`, `up`, `why` and pod events share the checks.
"""
