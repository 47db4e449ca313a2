"""Statements that tell a site's database from a copy of it."""
