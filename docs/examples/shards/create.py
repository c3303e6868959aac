"""Creates the shards with their labels. Run it once, by hand."""

from contextlib import ExitStack

from layout import NUMBERS, ShardCreated, label, open_shard

with ExitStack() as stack:
    journals = []
    for number in NUMBERS:
        j = open_shard(number, create=True)
        journals.append(stack.enter_context(j))
    if any(j.sequence("layout") > 0 for j in journals):
        raise SystemExit("The shards have already been created.")
    for number, j in enumerate(journals):
        j.append("layout", ShardCreated(), op_id=label(number))
        print("created", label(number))
