"""The namespace and ServiceAccount controllers."""
