"""Parameter sweeps: call a function for every combination of parameter values and every seed, usually in parallel."""
