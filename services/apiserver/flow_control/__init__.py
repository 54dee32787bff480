"""API Priority and Fairness (APF): queues or rejects requests so that they cannot starve others."""
