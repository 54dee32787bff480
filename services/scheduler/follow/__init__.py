"""Informer event handlers that keep the scheduler's cache current."""
