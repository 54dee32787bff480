"""A kuttl test case as a scenario. docs/kuttl.md says what is supported."""
