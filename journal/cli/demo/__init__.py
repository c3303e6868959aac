"""`journal demo`: kill a webhook service repeatedly and count duplicated and lost effects.

Start with `service`, which shows how an application uses the journal.
"""
