"""The stored format. A change to anything here needs a migration; see `journal._storage.conversion`.

records    the structs that stores persist
tables     the tables, and the index rows that each record has
job_index  the index tables of an `App`, and the rows that each record has in them
chain      the hash chain
packing    the encodings that row keys and records are made of
"""
