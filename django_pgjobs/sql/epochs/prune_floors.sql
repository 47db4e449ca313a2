-- prune_floors: delete floors that claims no longer read, and kept epochs that are empty.
--
-- from_generation  bigint  skip older generations, to avoid scanning rows that were already deleted
--
-- Returns `epoch` of each epoch that is no longer kept.
WITH place AS MATERIALIZED (
    SELECT oldest.last_value AS oldest,
        floors.last_value AS floors
    FROM jobs_epoch_low AS oldest,
        jobs_floors AS floors
),
forgotten AS (
    DELETE FROM claim_floors
    USING place
    WHERE claim_floors.generation >= %(from_generation)s::bigint
        AND claim_floors.generation < place.floors
)
DELETE FROM kept_epochs
USING place
WHERE kept_epochs.epoch < place.oldest
    AND NOT EXISTS (
        SELECT FROM claim_floors
        WHERE claim_floors.generation = place.floors
            AND claim_floors.epoch = kept_epochs.epoch
    )
RETURNING kept_epochs.epoch
