"""Huge pages for Python's heap, and a fast way to create small numpy arrays."""
