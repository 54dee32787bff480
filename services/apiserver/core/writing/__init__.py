"""The pure steps of a write, from the request body to the stored object."""
