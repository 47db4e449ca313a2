"""The steps on the page of a job, and the actions on them."""
