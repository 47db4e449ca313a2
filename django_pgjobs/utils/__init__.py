"""Helpers that know nothing of jobs: translation, the terminal and callbacks."""
