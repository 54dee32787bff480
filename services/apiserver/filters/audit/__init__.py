"""Audit logging: audit events and their backends."""
