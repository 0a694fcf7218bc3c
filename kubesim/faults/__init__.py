"""Fault injection for a simulated cluster.

``scenario`` parses and validates faults, ``injector`` begins and ends them at their times, and ``kinds/`` implements each kind of fault.
``effects`` counts how many active faults cause each effect, so that an effect is undone only when the last of them ends.
"""
