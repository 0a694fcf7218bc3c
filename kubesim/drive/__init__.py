"""Drivers, which run a simulation's event loop in virtual or real time, and helpers that use other processes or the network."""
