"""The decisions of an operator that `Journal` offers.

    resolution    resolves or clears an effect
    confirmation  reports and confirms a restore

The other actions of operators are in `journal._operator.actions`.
"""
