"""The processes that set containers up and watch them. The package's overview has their order."""
