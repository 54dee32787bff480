"""Admission policies: CEL rules that validate or mutate objects."""
