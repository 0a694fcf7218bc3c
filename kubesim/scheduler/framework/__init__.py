"""The scheduler's plugin interface: extension points, their results and checks, and extenders."""
