-- The outbox. Its entries are rows of the map, so that backups and moves include them.

-- Insert an OutboxRow in the caller's transaction, and return its ID. This does not take the writer lock.
CREATE OR REPLACE FUNCTION :schema.enqueue_v1(expected_id text, entry bytea) RETURNS bigint
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    id bigint := nextval(':schema.outbox_ids');
BEGIN
    IF NOT EXISTS (SELECT FROM :schema.header WHERE journal_id = expected_id AND copier IS NULL) THEN
        RAISE 'this database does not hold journal %; use a connection to the database of the journal', expected_id;
    END IF;
    INSERT INTO :schema.map VALUES (0, E'\\x10'::bytea || int8send(id), entry);  -- OUTBOX
    RETURN id;
END $$;

-- Split an entry into its fields. Return null if the view could not show them, because any enqueuer can insert one.
CREATE OR REPLACE FUNCTION :schema.unpack_entry(entry bytea) RETURNS bytea[] LANGUAGE plpgsql STABLE
SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    field bytea[];
BEGIN
    field := :schema.unpack(entry);
    PERFORM :schema.to_text(field[1]), :schema.to_text(field[2]), :schema.to_text(field[3]),
        :schema.to_time(:schema.to_bigint(field[4])), :schema.to_text(field[5])::json, :schema.to_text(field[6]);
    RETURN CASE WHEN cardinality(field) >= 5 THEN field END;
EXCEPTION WHEN data_exception OR program_limit_exceeded THEN
    RETURN NULL;
END $$;

CREATE OR REPLACE VIEW :schema.outbox AS
SELECT :schema.to_bigint(substr(key, 2)) AS id, :schema.to_time(:schema.to_bigint(field[4])) AS at,
    :schema.to_text(field[1]) AS stream, :schema.to_text(field[2]) AS op_id, :schema.to_text(field[3]) AS actor,
    :schema.to_text(field[5])::json AS operation, :schema.to_text(field[6]) AS reason
FROM :schema.map, :schema.unpack_entry(value) AS field
WHERE key >= E'\\x10' AND key < E'\\x12';  -- OUTBOX and REFUSED
COMMENT ON VIEW :schema.outbox IS 'Enqueued operations that are not in the log. A refused one has a reason.';
