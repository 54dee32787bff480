"""The strategies of built-in resources, and the validation of their parts.

A strategy holds what a resource's schema does not describe: computed defaults, validation and table
columns. `..resource` defines the base class, and `..strategies` maps resources to strategies.
"""
