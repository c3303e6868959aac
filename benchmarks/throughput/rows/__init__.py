"""A script that pays and mails each row of a list once."""
