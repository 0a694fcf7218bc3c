"""Runs an operator in any language as an external process against a simulated cluster. In this package such an operator is called a
program.
"""
