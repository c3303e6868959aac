"""How fast is the journal on my machine? This is the default suite."""
