"""Handlers and strategies of subresources, such as status, scale, binding and eviction."""
