"""Table responses: objects as the rows that kubectl prints."""
