"""Short programs that open a store, append an event and run its effect. The default suite times their start."""
