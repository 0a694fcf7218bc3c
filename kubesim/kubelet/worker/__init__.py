"""The parts of a Pod worker: shared state, status writes, volume mounts, container starts, and running containers."""
