"""Runs a test case of kuttl, a declarative test tool, as a scenario of `pybernetes explore`.

docs/kuttl.md says what is supported.
"""
