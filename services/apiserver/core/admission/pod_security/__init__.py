"""Pod Security Standards (PSS): the checks of each level."""
