"""Loses every short history of one subscription, and checks that its stream is held until it is released."""
