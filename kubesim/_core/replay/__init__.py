"""The compiled parts of a trace replay."""
