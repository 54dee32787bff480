"""`make chaos`: a whole cluster under load and faults, checked against its invariants."""
