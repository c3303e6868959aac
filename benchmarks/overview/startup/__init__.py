"""Short programs that open a store, append an event and run its effect. The `local` suite times their start."""
