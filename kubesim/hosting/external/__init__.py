"""Runs a command in any language as an operating system process that takes turns with a simulation."""
