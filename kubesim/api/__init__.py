"""The Kubernetes API types and their helpers: schemas, defaults, validation, patches, selectors, quantities and CEL.

kubesim's own file formats have declarative schemas, which are checked by ``api/checker.py``; ``kernel/time.py:read_duration`` reads their
durations.
"""
