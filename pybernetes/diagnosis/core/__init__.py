"""The rules of a diagnosis, as pure functions of a snapshot of API objects."""
