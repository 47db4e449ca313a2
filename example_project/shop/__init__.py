"""A shop with several merchants, and the background jobs that each order triggers."""
