"""A handler's database connections: resetting, reusing and watching them."""
