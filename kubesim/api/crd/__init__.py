"""CustomResourceDefinitions: pure functions that derive the behaviour of a custom resource from its CRD.

``structure`` validates a schema. ``definitions`` registers it for pruning and server-side apply. ``defaults`` and ``values`` default and
validate objects. ``paths`` evaluates simple JSONPaths. ``custom_kind`` builds the ``Kind``, which is the apiserver's description of a
resource type. ``rules`` evaluates CEL validation rules, and ``rule_checks`` validates the rules themselves.
"""
