"""The pure part of the test bed: requests, faults, plans and comparisons."""
