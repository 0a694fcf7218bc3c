"""The virtual clock for Go programs, and the build that links it in."""
