"""The network's part of node faults: who is cut from whom, and the rules that enforce it."""
