"""The journal of `mirror`, which is lost before anything else is written."""

from mirror import restore_and_continue as finish, start
