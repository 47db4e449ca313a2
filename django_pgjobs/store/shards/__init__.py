"""Statements for shards: their ids and tenant moves."""
