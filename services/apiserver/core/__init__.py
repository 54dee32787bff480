"""The API server's pure logic, without I/O."""
