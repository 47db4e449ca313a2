-- pass_id: have this shard make only ids above one of another shard, as a Lamport clock does.
--
-- id    bigint  the highest that has been moved here
-- step  bigint  between two ids of a shard
--
-- A job can wait only for lower ids, and bulk acts end at the last id. It goes a million ids further
-- than it must, so that enqueues between the two calls cannot have overtaken it.
--
-- Returns nothing of use.
WITH next AS MATERIALIZED (
    SELECT nextval('jobs_id') AS id
)
SELECT setval('jobs_id', next.id + ((%(id)s::bigint - next.id) / %(step)s::bigint + 1000000) * %(step)s::bigint)
FROM next
WHERE next.id < %(id)s::bigint
