-- When an attempt counts.

-- attempt_of_claim(job): the value of `attempt` after a claim.
(@job.attempt + 1)
