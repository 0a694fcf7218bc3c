"""Operators that run as processes of their own: their clocks, webhooks and leader election."""
