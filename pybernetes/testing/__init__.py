"""Fakes, simulators and harnesses; imported by tests only."""
