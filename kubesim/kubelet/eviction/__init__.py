"""Node-pressure eviction, image garbage collection, and the OOM killer."""
