"""Fakes, builders, checkers and harnesses that the tests share. Not part of the wheel."""
