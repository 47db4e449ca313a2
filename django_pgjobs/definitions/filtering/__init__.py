"""ORM lookups on ``payload``, which take an argument as it was passed."""
