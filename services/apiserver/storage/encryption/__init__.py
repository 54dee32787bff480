"""Encryption at rest: the store sees only ciphertext."""
