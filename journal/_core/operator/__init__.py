"""What a person decides. `journal.admin` and `Journal` offer these actions.

    resolution  resolves or clears an effect, and confirms a restore

The actions on a single job are in `journal.app._engine.changes`, because handlers take them too.
"""
