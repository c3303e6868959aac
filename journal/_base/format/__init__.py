"""The stored format. `docs/internals/format.md` says which changes are compatible.

records    the structs that stores persist
stop_causes  why an event has stopped, and what follows from that
tables     the tables, and the index rows that each record has
chain      the hash chain
packing    the encodings that row keys and records are made of

This package does no I/O.
"""
