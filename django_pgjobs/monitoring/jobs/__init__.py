"""Explain one job: what it waits for, where it failed, and what a redrive would do."""
