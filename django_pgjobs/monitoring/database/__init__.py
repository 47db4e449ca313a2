"""Checks of the database server, its schema and its query plans."""
