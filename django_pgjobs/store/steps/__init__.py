"""Statements for workflows: their steps, waits, messages and children."""
