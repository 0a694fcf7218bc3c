"""Field management and server-side apply.

``paths`` converts sets of field paths to and from FieldsV1. ``typed`` compares, merges and prunes values by their schema. ``ownership`` has
structured-merge-diff's rules for Update and Apply. ``entries`` encodes ``metadata.managedFields``.

Upstream: sigs.k8s.io/structured-merge-diff/v6 and apimachinery/pkg/util/managedfields.
"""
