"""Logs, exec and attach for simulated containers."""
