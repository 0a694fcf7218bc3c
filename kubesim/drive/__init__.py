"""Drivers, which run the *kernel*, a simulation's event loop, in virtual, stepped or real time."""
