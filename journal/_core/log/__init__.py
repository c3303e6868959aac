"""Operations, streams and their state."""
