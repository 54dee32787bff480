"""Horizontal (HPA) and vertical (VPA) pod autoscaling."""
