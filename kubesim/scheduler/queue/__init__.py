"""The scheduling queue and its queueing hints."""
