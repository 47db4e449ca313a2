-- prune_outcomes: delete counts of outcomes that are too old for any breaker or retry budget.
--
-- kept   interval  at least the longest period
-- limit  int       at least 1
--
-- Returns `subject` of each count.
-- Locks   the rows, SKIP LOCKED, until commit.
-- Index   outcome_counts_age
@prune_before(outcome_counts, counted_at, clock_timestamp() - %(kept)s::interval)
RETURNING outcome_counts.subject
