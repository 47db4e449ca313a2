"""Statements of the maintenance process."""
