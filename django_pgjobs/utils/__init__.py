"""Helpers that know nothing of jobs: reading input, translation, the terminal and callbacks."""
