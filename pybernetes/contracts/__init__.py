"""The annotations, names and settings through which our own services and commands cooperate."""
