"""The faults that can be injected into a simulated cluster. Each module covers one component that can fail, and lists its faults in
``FAULTS``.
"""
