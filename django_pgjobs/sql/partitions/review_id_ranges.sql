-- review_id_ranges: delete the id ranges of partitions that are past retention, and list the others.
--
-- since  timestamptz  the start of the oldest partition
-- limit  int          the most rows to delete
--
-- Returns `starts_at` and `measured_at` of each measured partition.
-- Locks   pgjobs_id_ranges rows, SKIP LOCKED, until commit.
-- Index   pgjobs_id_ranges_pkey
WITH pruned AS MATERIALIZED (
    @prune(pgjobs_id_ranges, starts_at < %(since)s::timestamptz)
)
SELECT starts_at, measured_at FROM pgjobs_id_ranges WHERE part = 0
