"""`make chaos MACHINES=3`: a cluster under load while its machines and their network fail."""
