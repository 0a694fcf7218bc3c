"""Subresources: other ways to read or write a part of an object."""
