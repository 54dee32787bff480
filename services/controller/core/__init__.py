"""The reconcilers: pure functions, without I/O or a clock."""
