"""Data files that describe the Kubernetes API: its resources, its schema, the descriptions of fields and the protobuf messages."""
