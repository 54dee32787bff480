"""The container runtime that uses a Docker engine."""
