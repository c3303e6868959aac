"""The token of an invitation lets one user join a team."""

from hashlib import sha256

from msgspec import Struct

from journal import Refused, Tag, Transaction


class Invited(Struct, tag=True):
    digest: str
    team: str


class Joined(Struct, tag=True):
    digest: str
    team: str


Event = Invited | Joined

by_token: Tag[Event] = Tag("token", Event, lambda event: event.digest)
TAGS = [by_token]


def digest_of(token: str) -> str:
    """Hash a random token, so that a reader of the events cannot use it."""
    return sha256(token.encode()).hexdigest()


def invite(tx: Transaction, team: str, token: str) -> None:
    tx.append(f"team-{team}", Invited(digest_of(token), team))


def join(tx: Transaction, user: str, token: str) -> None:
    digest = digest_of(token)
    events = [event.data for event in tx.read(by_token(digest))]
    if not events:
        raise Refused("the token is unknown")
    if any(isinstance(event, Joined) for event in events):
        raise Refused("the token has been used")
    tx.append(f"user-{user}", Joined(digest, events[0].team))
