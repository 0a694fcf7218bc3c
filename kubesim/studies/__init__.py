"""Studies: replay a trace, sweep a function over a grid and seeds, and compare variants of a cluster."""
