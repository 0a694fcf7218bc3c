"""Models of how long the operations of a simulated kubelet take, and of how its containers behave."""
