"""The soak test: a real cluster does the same work again and again, and must not grow."""
