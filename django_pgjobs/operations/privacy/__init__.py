"""Stored arguments: find a person's data, rotate keys, and delete unused files."""
