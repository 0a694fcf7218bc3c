"""The compiled cycle: a Pod becomes filter and score steps, which run over all nodes."""
