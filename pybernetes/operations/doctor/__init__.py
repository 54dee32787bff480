"""`pybernetes doctor`: checks the host's capabilities and whether a cluster works on it.

`doctor`, `up`, `why` and pod events share the checks. Start reading at `report`, which runs them.
"""
