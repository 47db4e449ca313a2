-- hold_cancellations: prevent dependents of failed jobs from being cancelled, until this transaction ends.
--
-- The first statement of a redrive. A dependent of a redriven job was then either cancelled earlier, and
-- find_dependents returns it, or it stays blocked.
--
-- Waits for transactions that are cancelling dependents, which never wait. See begin_cancellations.
--
-- Returns nothing useful.
-- Locks   the advisory locks of the class 1785881956 ('jred' in ASCII), shared, until commit.
SELECT pg_advisory_xact_lock_shared(1785881956, bucket.number)
FROM generate_series(0, 15) AS bucket (number)
