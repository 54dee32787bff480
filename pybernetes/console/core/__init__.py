"""What the console shows and changes, as pure functions of API objects."""
