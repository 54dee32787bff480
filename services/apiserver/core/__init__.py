"""The API server's pure logic, without I/O.

Start with `resource`, which lists the steps of a write. `resources/` has the rules of each built-in
kind, and `custom/` those of CRDs.

A *validator* yields one `Cause` for each error that it finds, and `rules/checks.py` builds them.
Its parameter `field` or `path` is the path of the validated value, such as `spec.containers[0]`,
for those errors.
"""
