"""The stored format. `docs/internals/format.md` says which changes are compatible.

records    the structs that stores persist
tables     the tables, and the index rows that each record has
chain      the hash chain
packing    the encodings that row keys and records are made of

This package does no I/O.
"""
