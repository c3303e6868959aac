"""Generated calls and inputs, checked against a model or a property.

- The tests at the top generate keys, values, and sequences of calls, restarts and crashes. Keys and values must
  round-trip, and the journal must agree with a reference model or with a simpler way to get the same result.
- `test_consumer_limits.py` lets a consumer's threads race for its slots. It must exceed no limit, and leak no slot.
- `fuzz` damages files, rows and mirrors, and passes hostile arguments and outbox entries. Each must lead to a correct
  result or a typed error, never to a crash or a hang.
- `histories` races readers and writers while it kills them and ends their connections. What each call returned must
  agree with the final log.
"""
