"""Outgoing calls to webhooks and aggregated API servers."""
