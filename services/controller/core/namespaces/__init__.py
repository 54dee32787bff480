"""The reconcilers of namespaces: the default ServiceAccount, and deletion."""
