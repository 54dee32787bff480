"""The garbage collector (GC), for objects whose owners are deleted."""
