"""`Journal.run_rows` and `Journal.preview_rows`, a layer above `recover` with `keep_going`.

Each row is a stream, and each of its versions is an event. `docs/internals/tour.md` lists what the lower layers do for
a list, and `journal._ops.reports.rows` decides the state of an unfinished row.

    running       the two calls
    gate          decides which version may start an effect
    changes       compares the given rows with the stored ones, and stores the new versions
    edits         notices an edit for which no effect has run
    dates         keeps an older file from undoing a newer one
    spellings     notices an ID that was only respelled
    replacements  notices a new ID that has the place and the data of an old one
"""
