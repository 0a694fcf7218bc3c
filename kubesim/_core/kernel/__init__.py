"""The simulation kernel: event queue, random streams, calendar and digest."""
