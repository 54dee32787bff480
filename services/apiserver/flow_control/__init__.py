"""API Priority and Fairness (APF): queues or rejects requests to prevent starvation."""
