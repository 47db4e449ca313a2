"""Statements for unique keys, and for the jobs that replace each other."""
