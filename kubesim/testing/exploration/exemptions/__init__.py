"""Which differences between two states of a cluster are no bugs. Start at ``table.py``; the other modules implement its longer rules."""
