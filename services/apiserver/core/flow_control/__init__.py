"""API Priority and Fairness (APF): which requests are served first under overload. Pure."""
