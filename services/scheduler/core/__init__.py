"""The scheduler's pure logic: chooses a node for a pod, without I/O."""
