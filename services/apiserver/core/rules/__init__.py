"""Validation that many kinds share."""
