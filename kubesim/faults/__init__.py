"""Fault injection for a simulated cluster.

``scenario`` parses and validates faults, ``injector`` begins and ends them at their times, and ``kinds/`` implements each kind of fault.
``effects`` counts references to what faults have changed, so that faults can overlap.
"""
