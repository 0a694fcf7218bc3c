"""Input for a cluster: manifests from files, and generated nodes and Pods."""
