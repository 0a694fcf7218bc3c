"""The compiled parts of the discrete-event simulation: the event queue, seeded random streams, date conversions and the hash of a run."""
