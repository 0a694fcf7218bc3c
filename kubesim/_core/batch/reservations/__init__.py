"""Backfilling: the forecast of the nodes and quotas, and the reservations that EASY and ``conservative`` book in it."""
