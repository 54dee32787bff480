"""Image management without a container engine: pull, unpack, store and garbage-collect."""
