"""The stored format. `docs/internals/format.md` says which changes are compatible.

records    the structs that stores persist
answers    the values of `CallRecord.answer` for each kind of call
tables     the tables, and the index rows that each record has
job_index  the index tables of an `App`, and the rows that each record has in them
chain      the hash chain
packing    the encodings that row keys and records are made of
"""
