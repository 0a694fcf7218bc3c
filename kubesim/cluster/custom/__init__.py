"""Runs user code in a cluster: reconcile functions, spawned functions, and the supervisor that manages them and external operators."""
