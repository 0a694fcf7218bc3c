"""Systematic fault injection for the user's controllers; ``explorer.explore`` is the entry point."""
