"""What a Dockerfile means, without I/O."""
