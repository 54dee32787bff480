"""Runs a scenario once for each single fault, and compares the results with undisturbed runs."""
