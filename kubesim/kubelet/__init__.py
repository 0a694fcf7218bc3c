"""The simulated kubelet: it registers a node, admits and runs the Pods that are bound to it, and reports their status."""
