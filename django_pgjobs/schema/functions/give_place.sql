-- Trigger: assigns a job's position in its group at commit.
--
-- If one transaction waits for another, it gets the later position, whenever it enqueued. A position that the sequence
-- has not reached comes from a dump, whose rows are in no particular order, so it is kept.
CREATE FUNCTION give_place() RETURNS trigger LANGUAGE plpgsql SET search_path FROM CURRENT AS $$
BEGIN
    IF NEW.place <= pg_sequence_last_value('jobs_place') THEN
        UPDATE job_places
        SET place = nextval('jobs_place')
        WHERE job_places.gate = NEW.gate
            AND job_places.place = NEW.place;
    END IF;
    RETURN NULL;
END
$$;
