"""The container engine: stores images and runs containers."""
