-- The outbox. Its entries are rows of the map, so that backups and moves include them.

CREATE OR REPLACE FUNCTION :schema.pack_text(utf8 bytea) RETURNS bytea LANGUAGE sql IMMUTABLE
RETURN coalesce(E'\\xdb'::bytea || int4send(length(utf8)) || utf8, E'\\xc0');

-- Insert an OutboxRow in the caller's transaction, and return its ID. This does not take the writer lock.
--
-- The caller is not trusted. It supplies values and not a row, so it cannot add a field or set one that has no parameter.
-- The handle that drains the entry checks the values. Text is passed as UTF-8, because it may contain NUL.
CREATE OR REPLACE FUNCTION :schema.send_v11(
    expected_id text, stream bytea, op_id bytea, at bigint, payload bytea, metadata bytea, actor bytea
) RETURNS bigint LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    id bigint := nextval(':schema.outbox_ids');
    fields bytea[];
    entry bytea;
BEGIN
    IF NOT EXISTS (SELECT FROM :schema.header WHERE journal_id = expected_id AND transfer_id IS NULL) THEN
        RAISE 'this database does not hold journal %; use a connection to the database of the journal', expected_id;
    END IF;

    fields := ARRAY[
        :schema.pack_text(stream),
        :schema.pack_text(op_id),
        :schema.pack_text(actor),
        :schema.pack(at),
        :schema.pack(payload),
        E'\\xc0'::bytea,  -- no reason
        -- All other fields but the metadata are reserved, and get their defaults.
        :schema.pack(0::bigint),
        :schema.pack_text(''::bytea),
        :schema.pack_list(0, ''::bytea),
        E'\\xc0'::bytea,
        E'\\xc0'::bytea,
        :schema.pack_text(''::bytea),
        :schema.pack(0::bigint),
        :schema.pack(metadata),
        E'\\xc2'::bytea,  -- false
        :schema.pack_text(''::bytea)];
    SELECT :schema.pack_list(cardinality(fields), string_agg(field, ''::bytea ORDER BY number))
    INTO entry FROM unnest(fields) WITH ORDINALITY AS packed (field, number);
    IF length(entry) > 17 * 1024 * 1024 THEN  -- VALUE_BYTES_MAX, and room for the other fields
        RAISE 'the entry is too large; enqueue only through this library';
    END IF;
    INSERT INTO :schema.map VALUES (0, E'\\x10'::bytea || int8send(id), entry);  -- OUTBOX
    RETURN id;
END $$;

-- Act like send_v11, but don't let the caller name an actor.
CREATE OR REPLACE FUNCTION :schema.enqueue_v11(
    expected_id text, stream bytea, op_id bytea, at bigint, payload bytea, metadata bytea
) RETURNS bigint LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    RETURN :schema.send_v11(expected_id, stream, op_id, at, payload, metadata, actor => ''::bytea);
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
    :schema.to_text(field[5])::json AS data,
    CASE WHEN key >= E'\\x11' THEN :schema.to_text(field[6]) END AS reason
FROM :schema.map, :schema.unpack_entry(value) AS field
WHERE key >= E'\\x0f' AND key < E'\\x12';  -- UNCHECKED, OUTBOX and REFUSED
COMMENT ON VIEW :schema.outbox IS 'Enqueued operations that are not in the log. A refused one has a reason.';
