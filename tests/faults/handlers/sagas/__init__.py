"""Random sagas, which must undo exactly what they did."""
