"""Admission control: plugins that mutate and validate writes.

`writing/admission_chain.py` defines a plugin's methods. `mutating.py` and `validating.py` list the
plugins in the order in which they run.

`core/admission/` has the pure logic, and defines *hook* and *static*. A *fault* is an error in a
policy's configuration or evaluation, which denies the request unless its failurePolicy is Ignore.
"""
