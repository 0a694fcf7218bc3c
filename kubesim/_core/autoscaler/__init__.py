"""The compiled parts of the node autoscalers: the work for each Pod, and the passes over all nodes."""
