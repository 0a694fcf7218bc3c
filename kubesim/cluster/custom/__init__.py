"""The user's own controllers in a cluster: reconcile functions, and the supervision that they share with operators."""
