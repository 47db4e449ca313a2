"""Statements for gates: limits, groups, dependencies and batches."""
