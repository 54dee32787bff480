"""Audit policy and audit events. Pure."""
