"""Compatibility with released commits: their programs keep working, and their data opens whole."""
