"""CustomResourceDefinitions: pure functions that derive the behaviour of a custom resource from its CRD.

- ``structure`` validates a CRD's schema.
- ``definitions`` registers the schema for pruning and server-side apply.
- ``defaults`` applies the schema's defaults to an object, and ``values`` validates an object against the schema.
- ``paths`` evaluates simple JSONPaths.
- ``custom_kind`` builds the ``Kind``, which is the apiserver's description of a resource type.
- ``rules`` evaluates CEL validation rules, and ``rule_checks`` validates the rules themselves.
"""
