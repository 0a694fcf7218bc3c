"""Dynamic admission: admission policies in CEL, and webhooks. It runs after the built-in plugins.

The order is upstream's: mutating policies, mutating webhooks, and then, on the object as it would be stored, validating policies and
validating webhooks. It costs nothing while no policy or webhook is configured.
"""
