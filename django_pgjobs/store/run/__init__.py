"""Statements about a running handler: its transaction, its checkpoints and its session."""
