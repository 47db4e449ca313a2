"""Which tenant a job has, and the key by which the project knows that tenant."""
