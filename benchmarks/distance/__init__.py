"""``distance``: what users of a hosted database see, where round trips and commits are slow."""
