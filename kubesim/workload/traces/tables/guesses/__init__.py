"""Guess from its header and its values what a column of a table of jobs means, and in which unit.

A guess is never applied. It goes into an error or a warning, as an option ``--column`` that the user can check and copy.
``requests`` and ``candidates`` find columns, ``units`` finds their units, and ``advice`` writes the options.
"""
