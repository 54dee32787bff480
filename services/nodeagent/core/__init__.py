"""The node agent's pure logic, without I/O."""
