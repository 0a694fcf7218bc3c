"""The hypothesis strategies that ``kubesim.testing.strategies`` exports."""
