"""Statements for gates: limits, groups, breakers, dependencies and batches."""
