"""Durable steps: the parts of a handler that later attempts skip, and waits between them."""
