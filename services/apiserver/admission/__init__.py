"""Admission control: plugins that mutate and validate writes.

`writing/admission_chain.py` defines a plugin's methods. `mutating.py` and `validating.py` list the
plugins in the order in which they run.
"""
