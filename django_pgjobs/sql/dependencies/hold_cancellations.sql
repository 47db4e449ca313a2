-- hold_cancellations: keep jobs from being cancelled because of failed ones, until this transaction ends.
--
-- Comes first in a redrive. A job that has waited for a redriven one was then either cancelled before,
-- and find_dependents returns it; or it stays, and waits on.
--
-- Waits for transactions that cancel such jobs just now, which wait for nobody. See begin_cancellations.
--
-- Returns nothing of interest.
-- Locks   the advisory locks of the class 1785881956 ('jred' in ASCII), shared, until commit.
SELECT pg_advisory_xact_lock_shared(1785881956, bucket.number)
FROM generate_series(0, 15) AS bucket (number)
