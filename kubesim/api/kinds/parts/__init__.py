"""Defaulting, validation and printing helpers that several kinds share."""
