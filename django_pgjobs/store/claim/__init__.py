"""Statements with which a worker finds and claims jobs."""
