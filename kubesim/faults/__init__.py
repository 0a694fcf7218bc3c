"""Fault injection. ``scenario`` reads faults, ``injector`` begins and ends them, ``kinds/`` has their effects, and ``holds`` lets them
overlap.
"""
