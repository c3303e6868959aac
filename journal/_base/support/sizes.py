"""The limits and defaults of the public API."""

from typing import Final

STREAM_BYTES_MAX: Final = 255
"""UTF-8 bytes in the name of a stream or cursor. The name is part of index keys."""
OP_ID_BYTES_MAX: Final = 4_096
ACTOR_BYTES_MAX: Final = 4_096
REASON_BYTES_MAX: Final = 4_096
KEY_BYTES_MAX: Final = 4_096
"""UTF-8 bytes in a string key, or in one part of a tuple key."""
TUPLE_BYTES_MAX: Final = 4 * KEY_BYTES_MAX
"""UTF-8 bytes in all parts of a tuple key. An `op_id` of the maximum size must leave room for more parts."""

PROOF_BYTES_MAX: Final = 65_536
"""Bytes of JSON in a proof. Proofs are small so that they fit into the headroom for outcomes."""
VALUE_BYTES_MAX: Final = 16 * 1024 * 1024
"""Bytes of JSON in an event, a state, or the result of `run_effect` or `step`."""
METADATA_BYTES_MAX: Final = 16_384
"""Bytes of JSON in the metadata of an event. `without_payload` in `reads.sql` relies on this limit."""
VALUE_DEPTH_MAX: Final = 128
"""Levels of nesting in a value. Decoders are recursive."""
VALUE_PARTS_MAX: Final = VALUE_BYTES_MAX
"""Items and fields in a value, where a shared part counts each time it occurs. Each needs at least a byte of JSON."""
WRITE_BYTES_MAX: Final = 100_000_000
"""Bytes in one write. This process and PostgreSQL each hold several copies of it in memory."""
HASHED_BYTES_MAX: Final = 250_000_000
"""Text in a value that is only hashed, such as a `request`. msgspec crashes if it runs out of memory while encoding."""
WRITE_EVENTS_MAX: Final = 250_000
"""Events and timers in one write. Even a tiny event takes over a kilobyte of memory until it's committed."""
TEXT_CHARS_MAX: Final = 2_000
"""Characters of an exception's text that are stored and logged."""
TRACEBACK_CHARS_MAX: Final = 8_000
"""Characters of a traceback that are stored and logged."""

MAP_BYTES_DEFAULT: Final = 64 * 1024**3
"""The initial size of LMDB's map. It uses address space, not disk space."""
MAP_BYTES_MIN: Final = 1024 * 1024
MAP_BYTES_MAX: Final = 1 << 46

WAIT_TIMEOUT_SECONDS: Final = 30.0
RECONCILE_TIMEOUT_SECONDS: Final = 30.0
GRACE_SECONDS: Final = 60.0
"""The default `grace`. Many proxies and load balancers give up on a request after this time."""

SECOND_NS: Final = 1_000_000_000
