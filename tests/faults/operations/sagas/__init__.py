"""Mixes sagas with the actions of an operator and with upkeep, and checks that none of them is lost."""
