"""Admission control: plugins that mutate and validate writes.

`writing/admission_chain.py` defines a plugin's methods. `mutating.py` and `validating.py` list the
plugins in the order in which they run.

The `webhook` and `policy` modules share the word *hook*, which means a webhook or an admission
policy. A *static* one comes from a manifest file instead of the API. A *fault* is an error in a
policy's configuration or evaluation, which denies the request unless its failurePolicy is Ignore.
"""
