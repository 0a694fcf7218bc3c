"""The orders in which a batch queue goes through its jobs, and the keys that they sort by. order.pyx lists the kinds."""
