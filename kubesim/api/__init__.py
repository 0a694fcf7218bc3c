"""The Kubernetes API types and their helpers: schemas, defaults, validation, patches, selectors, quantities and CEL."""
