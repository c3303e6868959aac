"""The mirror: a redo log in a second directory, from which a lost journal can be rebuilt.

`format` reads and writes its two files, and `setting` the journal's rows about it. `writer` adds each commit to the
files, `control` starts, stops and monitors the mirror, and `restore` turns it into a journal.

This package does file I/O.
"""
