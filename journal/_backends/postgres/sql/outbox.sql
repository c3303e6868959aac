-- The outbox. Its entries are rows of the map, so that backups and moves include them.

CREATE OR REPLACE FUNCTION :schema.pack_text(utf8 bytea) RETURNS bytea LANGUAGE sql IMMUTABLE
RETURN coalesce(E'\\xdb'::bytea || int4send(length(utf8)) || utf8, E'\\xc0');

-- Insert an OutboxRow in the caller's transaction, and return its ID. This does not take the writer lock.
--
-- The caller is not trusted. It supplies values and not a row, so it cannot add a field or set one that has no parameter.
-- The handle that drains the entry checks the values. Text is passed as UTF-8, because it may contain NUL.
-- Only expected_id, stream, op_id, at, payload, metadata and actor are in use. The other parameters are reserved.
CREATE OR REPLACE FUNCTION :schema.send_v6(
    expected_id text, stream bytea, op_id bytea, at bigint, payload bytea, not_before bigint, handler bytea,
    label_names bytea[], label_values bytea[], trace bytea, root bigint, metadata bytea, in_reaction boolean,
    family bytea, actor bytea, event bytea, event_id bytea
) RETURNS bigint LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    id bigint := nextval(':schema.outbox_ids');
    labels bytea;
    fields bytea[];
    entry bytea;
BEGIN
    IF NOT EXISTS (SELECT FROM :schema.header WHERE journal_id = expected_id AND transfer_id IS NULL) THEN
        RAISE 'this database does not hold journal %; use a connection to the database of the journal', expected_id;
    END IF;
    IF greatest(cardinality(label_names), cardinality(label_values)) > 8 THEN  -- LABELS_MAX
        RAISE 'the entry has too many labels; enqueue only through this library';
    END IF;
    SELECT :schema.pack_list(
        count(*)::integer,
        string_agg(E'\\x92'::bytea || :schema.pack_text(name) || :schema.pack_text(value), ''::bytea ORDER BY number))
    INTO labels FROM unnest(label_names, label_values) WITH ORDINALITY AS label (name, value, number);

    fields := ARRAY[
        :schema.pack_text(stream),
        :schema.pack_text(op_id),
        :schema.pack_text(actor),
        :schema.pack(at),
        :schema.pack(payload),
        E'\\xc0'::bytea,  -- no reason
        :schema.pack(not_before),
        :schema.pack_text(handler),
        labels,
        :schema.pack_text(event),
        :schema.pack_text(event_id),
        :schema.pack_text(trace),
        :schema.pack(root),
        :schema.pack(metadata),
        CASE WHEN in_reaction THEN E'\\xc3'::bytea ELSE E'\\xc2'::bytea END,
        :schema.pack_text(family)];
    SELECT :schema.pack_list(cardinality(fields), string_agg(field, ''::bytea ORDER BY number))
    INTO entry FROM unnest(fields) WITH ORDINALITY AS packed (field, number);
    IF length(entry) > 17 * 1024 * 1024 THEN  -- VALUE_BYTES_MAX, and room for the other fields
        RAISE 'the entry is too large; enqueue only through this library';
    END IF;
    INSERT INTO :schema.map VALUES (0, E'\\x10'::bytea || int8send(id), entry);  -- OUTBOX
    RETURN id;
END $$;

-- Act like send_v6, without its last three parameters, so that the caller cannot name an actor.
CREATE OR REPLACE FUNCTION :schema.enqueue_v6(
    expected_id text, stream bytea, op_id bytea, at bigint, payload bytea, not_before bigint, handler bytea,
    label_names bytea[], label_values bytea[], trace bytea, root bigint, metadata bytea, in_reaction boolean,
    family bytea
) RETURNS bigint LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    RETURN :schema.send_v6(
        expected_id, stream, op_id, at, payload, not_before, handler, label_names, label_values, trace, root, metadata,
        in_reaction, family, actor => ''::bytea, event => NULL::bytea, event_id => NULL::bytea);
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
WHERE key >= E'\\x0f' AND key < E'\\x12';  -- HELD, OUTBOX and REFUSED
COMMENT ON VIEW :schema.outbox IS 'Enqueued operations that are not in the log. A refused one has a reason.';
